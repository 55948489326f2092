// A collapsed section below the list of VMs, with a table of some of the nodes' disk files.
import Alpine from "@alpinejs/csp";
import { hasScope, missingRight } from "../../logic/rights.js";
import { resource } from "../../store/resource.js";
import { store } from "../../store/store.js";
import { view } from "../../ui/view.js";

const HTML = `<details class="part" @toggle="section.isOpen = $el.open">
  <summary class="soft" x-text="title"></summary>
  <p class="none-yet" :hidden="!whyHidden()" x-text="whyHidden()"></p>
  <div class="mild below" x-problem="disks.problem"></div>
  <div x-view="!whyHidden() && list"></div>
  <p class="none-yet" :hidden="!silent()" x-text="'Silent nodes are missing: ' + silent()"></p>
</details>`;

/** @param {string} title @param {string} standing @param {(disks: () => Api.HostDisk[] | undefined) => View} tableOf */
export const diskSection = (title, standing, tableOf) =>
  view(HTML, (life) => {
    const section = Alpine.reactive({ isOpen: false });
    const need = standing === "deleted" ? "backups" : "operator";
    const whyHidden = () => (hasScope(store.session) ? missingRight(store.session, need) : "");
    // Every node must answer this request, so it is only sent while the section is open.
    /** @type {import("../../store/resource.js").Resource<{disks: Api.HostDisk[], silent?: string[]}>} */
    const disks = resource(life, () => (section.isOpen && !whyHidden() ? "/disks" : ""));
    const list = tableOf(() => disks.value?.disks.filter((disk) => disk.standing === standing));
    return { title, section, disks, list, whyHidden, silent: () => disks.value?.silent?.join(", ") ?? "" };
  });
