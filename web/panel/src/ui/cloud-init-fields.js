// The rare fields of cloud-init, for a new VM and for an existing one.
import { view } from "./view.js";

const HTML = `<div class="field">
  <label for="network">Network-config</label>
  <textarea id="network" rows="4" x-model="cloudInit.network" autocapitalize="none" spellcheck="false"></textarea>
  <p class="small soft">Optional. Without it, the guest uses DHCP.</p>
</div>
<div class="field">
  <label for="datasource">Datasource</label>
  <select id="datasource" class="half" x-model="cloudInit.datasource">
    <option value="no_cloud">NoCloud</option><option value="ec2">EC2</option><option value="open_stack">OpenStack</option>
  </select>
</div>
<div class="field">
  <label for="imds">EC2 metadata</label>
  <select id="imds" class="half" x-model="cloudInit.imds">
    <option value="any">Any request</option><option value="v2">Only with a token (IMDSv2)</option>
  </select>
</div>`;

/** @param {{network: string, datasource: string, imds: string}} cloudInit reactive */
export const cloudInitFields = (cloudInit) => view(HTML, () => ({ cloudInit }));
