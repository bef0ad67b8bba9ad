// What surrounds each page: navigation, the cluster's health, the theme, and the form for a token.

import { access, changeToken } from "../data/api.js";
import { leaderOf, useManages, useStatus } from "../data/cluster.js";
import { h } from "../dom.js";
import { sentence } from "../format.js";
import { redraw } from "../live.js";
import { href } from "../route.js";
import { badge, button, notice } from "./blocks.js";
import { message } from "./text.js";

/** @import { View } from "../dom.js" */

const THEMES = ["system", "light", "dark"];
const THEME_KEY = "atomix theme";

let theme = localStorage.getItem(THEME_KEY) ?? "system";
document.documentElement.dataset.theme = theme;

function nextTheme() {
  theme = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length] ?? "system";
  localStorage.setItem(THEME_KEY, theme);
  document.documentElement.dataset.theme = theme;
}

function brand() {
  return h(
    "div.brand",
    {},
    h("img", { src: new URL("../icon.svg", import.meta.url).href, alt: "" }),
    "Atomix",
  );
}

function health() {
  const { data, error, isStale } = useStatus();
  if (error || isStale) return badge("No connection", "bad");
  if (!data) return badge("Connecting…");
  if (data.leader === null) return badge("No leader", "bad");
  const ready = data.members.filter(({ status, kind }) =>
    kind === "reserve" ? status : status?.ready,
  ).length;
  if (ready < data.members.length || !leaderOf(data))
    return badge(`${ready} of ${data.members.length} servers ready`, "warn");
  return badge("All servers ready", "good");
}

/**
 * @param {{ name: string, title: string }[]} pages
 * @param {string} present
 * @param {View} content
 * @returns {View}
 */
export function frame(pages, present, content) {
  const link = pages.map(({ name, title }) =>
    h("a", { href: href(name), "aria-current": name === present && "page" }, title),
  );
  const askForToken = () => {
    access.isAsking = true;
  };
  // Only rules limit a caller, and a token adds nothing for a caller that has all rights.
  const isLimited = useManages() === false;
  const skip = () => document.querySelector("main")?.focus();
  return [
    h("button.skip", { type: "button", onclick: skip }, "Skip to the content"),
    h(
      "header.bar",
      {},
      brand(),
      h("nav", { "aria-label": "Pages" }, link),
      h(
        "div.tools",
        {},
        h("span", { id: "health", role: "status" }, health()),
        isLimited && badge("Limited rights"),
        button(`Theme: ${theme}`, nextTheme, { tone: "quiet" }),
        access.token
          ? button("Sign out", () => changeToken(null), { tone: "quiet" })
          : isLimited && button("Sign in", askForToken, { tone: "quiet" }),
      ),
    ),
    h("main", { tabindex: -1, "data-page": present }, h("div.page", { key: present }, content)),
  ];
}

/** @returns {View} */
export function signIn() {
  /** @param {SubmitEvent & { target: HTMLFormElement }} event */
  const onsubmit = (event) => {
    event.preventDefault();
    const token = String(new FormData(event.target).get("token")).trim();
    if (/^[ -~]+$/.test(token)) return changeToken(token);
    access.refusal = "a token has only characters of ASCII";
    redraw();
  };
  /** @param {HTMLInputElement} field */
  const drawn = (field) => {
    if (!field.hasAttribute("data-shown")) field.focus();
    field.setAttribute("data-shown", "");
  };
  const field = { name: "token", type: "password", required: true, autocomplete: "off", drawn };
  const form = h(
    "form.card",
    { onsubmit },
    brand(),
    h("h1", {}, "Sign in"),
    h(
      "p.muted",
      {},
      message("The dashboard has the rights of your token. `atomix permit token add NAME` makes one."),
    ),
    h("div", { role: "alert" }, access.refusal && notice("bad", message(sentence(access.refusal)))),
    !isSecureContext && notice("warn", "This connection has no HTTPS, so the token travels in the clear."),
    h("label", {}, "Token", h("input.mono", field)),
    h(
      "div.tools",
      {},
      h("button", { "data-tone": "primary" }, "Sign in"),
      button("Go on without a token", () => changeToken(null), { tone: "quiet" }),
    ),
    h("p.muted.small", {}, "The browser keeps the token until you close this tab."),
  );
  return h("main.sign-in", { key: "sign-in" }, form);
}
