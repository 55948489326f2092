// Uses the panel of three real nodes as a person would, over HTTPS, with one real guest. tests/tests/panel.rs starts it.
//
//   PANEL_NODES   the origins of n1, n2 and n3, separated by spaces; n1 has a name with a certificate from Tailscale
//   PANEL_N1      the address for that name
//   PANEL_SELF    the address at which the nodes reach this script, to download images from it
//   PANEL_TOKEN   an admin's token
//   PANEL_IMAGE   the file of the tiny guest
//
// The script prints `kill: N` when the caller must kill the daemon of node N.
import { backupSteps } from "./real/backups.mjs";
import { clusterSteps } from "./real/cluster.mjs";
import { failureSteps } from "./real/failures.mjs";
import { guestSteps } from "./real/guest.mjs";
import { nameSteps } from "./real/names.mjs";
import { settingSteps } from "./real/settings.mjs";
import { signInSteps } from "./real/sign-in.mjs";
import { upkeepSteps } from "./real/upkeep.mjs";
import { launch, newPage, runSteps } from "./support.mjs";

const origins = process.env.PANEL_NODES.split(" ");
const browser = await launch([`--host-resolver-rules=MAP ${new URL(origins[0]).hostname} ${process.env.PANEL_N1}`]);
const lab = {
  browser,
  origins,
  token: process.env.PANEL_TOKEN,
  ownAddress: process.env.PANEL_SELF,
  image: process.env.PANEL_IMAGE,
  kill: (node) => console.log(`kill: ${node}`),
};
try {
  await runSteps(
    await newPage(browser),
    {
      ...signInSteps,
      ...guestSteps,
      ...upkeepSteps,
      ...nameSteps,
      ...backupSteps,
      ...settingSteps,
      ...clusterSteps,
      ...failureSteps,
    },
    lab,
  );
} finally {
  await browser.close();
}
