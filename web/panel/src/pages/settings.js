// The objects of all kinds at /settings, and those of one at /settings/KIND.
import { objectSections } from "../actions/objects.js";
import { route } from "../store/route.js";
import { view } from "../ui/view.js";

const HTML = `<div class="bar"><h1>Settings</h1><a class="end" href="/settings" :hidden="!route.parts[1]">All settings</a></div>
<div x-view="sections"></div>`;

export default view(HTML, () => ({ route, sections: objectSections((kind) => kind === (route.parts[1] ?? kind)) }));
