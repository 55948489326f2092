// The task strip as a page, for phones and for links.
import { taskList } from "../ui/task-list.js";
import { view } from "../ui/view.js";

export default view(`<h1>Tasks</h1><div x-view="taskList"></div>`, () => ({ taskList }));
