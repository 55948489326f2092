// Two small lists: facts about an object, and events.
import { moment } from "../logic/format.js";
import { actorText, effectText } from "../logic/history.js";
import { store } from "../store/store.js";
import { view } from "./view.js";

const FACTS = `<dl class="facts"><template x-for="fact in facts()" :key="fact[0]">
  <div><dt x-text="fact[0]"></dt><dd x-cell="fact[1]"></dd></div>
</template></dl>`;

const EVENTS = `<ul class="lines events"><template x-for="event in events() || []" :key="event.id"><li>
  <time class="soft nowrap" :datetime="event.at" :title="event.at" x-text="when(event)"></time>
  <span x-cell="effectText(event)"></span><span class="soft" x-text="who(event)"></span>
</li></template></ul>
<template x-if="events() && !events().length"><p class="none-yet">No events yet.</p></template>`;

/** Facts whose value is an empty text are left out. @param {() => [string, Cell][]} facts */
export const factList = (facts) => view(FACTS, () => ({ facts: () => facts().filter(([, value]) => value !== "") }));

/** @param {() => readonly Api.Event[] | undefined} events undefined while they are not known */
export function eventList(events) {
  return view(EVENTS, () => ({
    events,
    effectText,
    when: (/** @type {Api.Event} */ event) => moment(event.at, store.now),
    who: (/** @type {Api.Event} */ event) => actorText(event.actor, store.tokenNames),
  }));
}
