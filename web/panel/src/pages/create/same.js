// What the form would create, as a command and as a file.
import { problemOf } from "../../api/client.js";
import { asCommand, asFile } from "../../logic/recipe.js";
import { view } from "../../ui/view.js";

/** @typedef {import("../../logic/recipe.js").VmRequest} VmRequest */

const HTML = `<div x-copy="{ what: 'command', text: command() }"></div>
<details class="below">
  <summary>The same as a file for <code>waifuctl apply</code></summary>
  <div class="below" x-copy="{ what: 'file', text: file() }"></div>
</details>`;

/** The text, or the mistake in the form as a comment. @param {() => string} write */
function preview(write) {
  try {
    return write();
  } catch (error) {
    return `# ${problemOf(error).detail}`;
  }
}

/** @param {VmRequest} vm @param {number} at */
const described = (vm, at) => asFile({ ...vm, name: vm.name ?? `my-vm-${at + 1}` });

/** @param {() => VmRequest} request as it was entered @param {() => VmRequest[]} requests one for each VM */
export const sameAsText = (request, requests) =>
  view(HTML, () => ({
    command: () => preview(() => asCommand(request(), requests().length)),
    file: () => preview(() => requests().map(described).join("---\n")),
  }));
