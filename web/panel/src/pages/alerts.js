// Where alerts and failed backups are reported, and a test of that.
import { objectSections } from "../actions/objects.js";
import { send } from "../api/client.js";
import { enqueue } from "../store/queue.js";
import { whyNotAllowed } from "../store/store.js";
import { view } from "../ui/view.js";
import html from "./alerts.html";

export default view(html, () => ({
  test: () => ({
    label: "Send a test",
    reason: whyNotAllowed("admin"),
    run: () => enqueue("Send a test alert", () => send("POST", "/notify/test").then(() => "It was sent.")),
  }),
  sections: objectSections((kind) => kind === "alerts" || kind === "heartbeat"),
}));
