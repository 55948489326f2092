// The logs of an app's containers, from `compose logs` in its guest.
import Alpine from "@alpinejs/csp";
import { problemOf } from "../../api/client.js";
import { exec } from "../../api/streams.js";
import { PROGRAM } from "../../logic/apps.js";
import { appended, showLog } from "../../ui/log-box.js";
import { view } from "../../ui/view.js";

const HTML = `<section class="part">
  <h2>Logs</h2>
  <div class="inputs">
    <label>Service <select x-model="log.service">
      <option value="">All</option>
      <template x-for="name in services()" :key="name"><option :value="name" x-text="name"></option></template>
    </select></label>
    <label>Last lines <select x-model="log.lines"><option>200</option><option>2000</option></select></label>
    <label class="check"><input type="checkbox" x-model="log.follows">Follow</label>
  </div>
  <div class="mild below" x-problem="log.problem"></div>
  <div class="below">
    <pre class="log short" tabindex="0" role="region" aria-label="Logs of the containers" x-effect="showLog($el, log.output, log.empty)"></pre>
  </div>
</section>`;

/** @param {() => Vm} vm @param {() => Api.App | undefined} app */
export function appLogs(vm, app) {
  return view(HTML, (life) => {
    const problem = /** @type {Problem | undefined} */ (undefined);
    const log = Alpine.reactive({ service: "", lines: "200", follows: false, output: "", empty: "", problem });
    const services = () => [...new Set(app()?.services?.map(({ name }) => name))];
    let reading = new AbortController();

    async function read() {
      reading.abort();
      reading = new AbortController();
      const signal = AbortSignal.any([reading.signal, life.signal]);
      Object.assign(log, { output: "", empty: services().length ? "Loading…" : "There are no logs.", problem });
      if (!services().length) return;
      const options = [...(log.follows ? ["--follow"] : []), ...(log.service ? ["--", log.service] : [])];
      const command = [PROGRAM, "compose", "logs", "--tail", log.lines, ...options];
      if (log.follows) log.empty = "Waiting for output…";
      try {
        const { code, end } = await exec(vm(), command, (text) => (log.output = appended(log.output, text)), signal);
        if (code !== 0) throw new Error(`The command for the logs has failed. ${end}`);
      } catch (error) {
        if (!signal.aborted) log.problem = problemOf(error);
      }
      if (!signal.aborted) log.empty = "There are no logs.";
    }

    // The command ends with the containers, so it runs again when the stack has another state.
    life.watch(() => `${log.service} ${log.lines} ${log.follows} ${services()} ${app()?.health?.state}`, read);
    return { log, services, showLog };
  });
}
