// Shows the screen at the end of a boot test.
import { request } from "../../api/client.js";
import { bootTestText } from "../../logic/backups.js";
import { base64 } from "../../logic/format.js";
import { hasScope } from "../../logic/rights.js";
import { store, whyNoChange } from "../../store/store.js";
import { ask } from "../../ui/dialog.js";

/** @param {Api.BootTest} test */
async function show(test) {
  // An image that the browser fetched by itself could not say why it is missing.
  const bytes = new Uint8Array(await (await request(`/backups/${test.backup}/screen`, {})).arrayBuffer());
  const source = `data:image/png;base64,${base64(bytes)}`;
  ask({
    title: `Boot test of the backup ${test.backup.slice(0, 8)}`,
    text: bootTestText(test, store.now),
    picture: { source, text: "The guest's screen at the end of the test" },
  });
}

/** @param {Api.BootTest | undefined} test @param {string} of @returns {Action[]} */
export const screenActions = (test, of) =>
  test?.screen_on && !hasScope(store.session)
    ? [
        {
          label: "Screen…",
          name: `Screen in the boot test of ${of}`,
          reason: whyNoChange("operator"),
          run: () => show(test),
        },
      ]
    : [];
