// Starts the panel.
import Alpine from "@alpinejs/csp";
import "./ui/directives.js";
import { shell } from "./shell/shell.js";
import { applyTheme } from "./store/preferences.js";
import { followLinks } from "./store/route.js";
import { mount } from "./ui/view.js";

applyTheme();
followLinks();
Alpine.start();
mount(/** @type {HTMLElement} */ (document.getElementById("panel")), shell);
