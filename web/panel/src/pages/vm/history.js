// All events of a VM, newest first, a page at a time.
import Alpine from "@alpinejs/csp";
import { query } from "../../logic/addresses.js";
import { resource } from "../../store/resource.js";
import { eventList, eventsOf } from "../../ui/lists.js";
import { view } from "../../ui/view.js";

const HTML = `<div class="mild below" x-problem="history.problem"></div>
<div class="below"><div x-view="events"></div></div>
<div class="btns below">
  <button class="btn" :hidden="!page.before" @click="page.before = ''">Show the newest</button>
  <button class="btn" :hidden="!older()" @click="page.before = older()">Show older events</button>
</div>`;

/** @param {() => Vm} vm */
export function historyTab(vm) {
  return view(HTML, (life) => {
    const page = Alpine.reactive({ before: "" });
    /** @type {import("../../store/resource.js").Resource<Api.History>} */
    const history = resource(life, () => `/history/vm/${vm().name}${query(page)}`);
    const events = () => eventsOf(history.value, vm().id);
    return {
      page,
      history,
      // Before its creation there are only the events of other VMs with its name.
      older: () =>
        events()?.some(({ kind, changes }) => kind === "created" && !changes.some(({ field }) => field === "undeleted"))
          ? ""
          : (history.value?.more ?? ""),
      events: eventList(events),
    };
  });
}
