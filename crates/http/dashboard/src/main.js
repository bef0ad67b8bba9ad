// Starts the dashboard. Each page is a function that turns the current data into a description of its
// elements.

import { access, guardHistory } from "./data/api.js";
import { useClusterName } from "./data/cluster.js";
import { render } from "./dom.js";
import { redraw, start } from "./live.js";
import { holders } from "./pages/holders.js";
import { overview } from "./pages/overview.js";
import { resources } from "./pages/resources.js";
import { sessions } from "./pages/sessions.js";
import { tasks } from "./pages/tasks.js";
import { closeDialog, dialog } from "./parts/dialog.js";
import { frame, signIn } from "./parts/frame.js";
import { route } from "./route.js";

/** @typedef {{ name: string, title: string, view: (params: URLSearchParams) => import("./dom.js").View }} Page */

/** @type {[Page, ...Page[]]} */
const PAGES = [
  { name: "overview", title: "Overview", view: overview },
  { name: "resources", title: "Resources", view: resources },
  { name: "holders", title: "Holders", view: holders },
  { name: "sessions", title: "Sessions", view: sessions },
  { name: "tasks", title: "Tasks", view: tasks },
];

const root = document.getElementById("app") ?? document.body;

guardHistory();
addEventListener("hashchange", closeDialog);
addEventListener("hashchange", redraw);
addEventListener("resize", redraw);
start(() => {
  const { page, params } = route();
  const { name, title, view } = PAGES.find(({ name }) => name === page) ?? PAGES[0];
  const parts = access.isAsking ? ["Sign in"] : [useClusterName(), title];
  const wanted = [...parts, "Atomix"].filter(Boolean).join(" · ");
  if (document.title !== wanted) document.title = wanted;
  render(root, access.isAsking ? signIn() : [frame(PAGES, name, view(params)), dialog()]);
});
