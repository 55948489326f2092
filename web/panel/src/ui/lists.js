// Two small lists: facts about an object, and events.
import { lazy } from "./lazy.js";
import { view } from "./view.js";

const FACTS = `<dl class="facts"><template x-for="fact in facts()" :key="fact[0]">
  <div><dt x-text="fact[0]"></dt><dd x-cell="fact[1]"></dd></div>
</template></dl>`;

/** Facts whose value is an empty text are left out. @param {() => [string, Cell][]} facts */
export const factList = (facts) => view(FACTS, () => ({ facts: () => facts().filter(([, value]) => value !== "") }));

/** Its sentences are too many for the first load. @param {() => readonly Api.Event[] | undefined} events */
export const eventList = (events) => lazy(async () => (await import("./events.js")).eventLines(events));

/** The events of one of the objects that had a name, newest first. @param {Api.History | undefined} history @param {string} id */
export const eventsOf = (history, id) =>
  history?.objects
    .flatMap((object) => object.events)
    .filter(({ subject }) => "id" in subject && subject.id === id)
    .reverse();
