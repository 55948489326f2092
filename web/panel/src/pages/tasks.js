// The task strip as a page, with the tasks that ended in the last day.
import { objectPage } from "../logic/addresses.js";
import { moment, sentence, word } from "../logic/format.js";
import { resource } from "../store/resource.js";
import { store } from "../store/store.js";
import { ask } from "../ui/dialog.js";
import { longTable } from "../ui/long-table.js";
import { starter, taskTitle } from "../ui/task-list.js";
import { taskList } from "../ui/task-table.js";
import { view } from "../ui/view.js";

const HTML = `<h1>Tasks</h1><div x-view="taskList"></div>
<div class="part">
  <h2>Finished in the last day</h2>
  <div class="mild" x-problem="all.problem"></div>
  <div x-view="finished"></div>
</div>`;

/** @type {Record<string, string>} */
const SHAPES = { done: "running", failed: "failed", interrupted: "warn" };

/** @param {Api.Task} task */
const showLog = (task) =>
  ask({
    title: taskTitle(task),
    text: task.error ? sentence(task.error) : task.detail,
    lines: (task.log ?? []).map(({ at, text }) => [text, moment(at, store.now)]),
  });

export default view(HTML, (life) => {
  /** @type {import("../store/resource.js").Resource<Api.Task[]>} */
  const all = resource(life, () => "/tasks?all=true", { seconds: 10 });
  const finished = longTable({
    caption: "Finished in the last day",
    rows: () => all.value?.filter((task) => task.result).reverse(),
    key: (task) => task.id,
    empty: "No task has ended in the last day.",
    columns: [
      {
        title: "Task",
        cell: (task) => ({
          text: taskTitle(task),
          href: objectPage(task.object.split("/")[0], task.object.split("/")[1]),
        }),
      },
      {
        title: "Result",
        class: "lead",
        cell: ({ result = "" }) => ({ shape: SHAPES[result] ?? "off", text: word(result) }),
      },
      { title: "Detail", class: "mid", cell: (task) => task.detail },
      { title: "Node", cell: (task) => task.node },
      { title: "Started by", class: "drop", cell: starter },
      { title: "Ended", cell: ({ ended_at }) => ended_at && moment(ended_at, store.now) },
    ],
    actions: (task) => [{ label: "Log", name: `Log of ${taskTitle(task)}`, run: () => showLog(task) }],
  });
  return { taskList, all, finished };
});
