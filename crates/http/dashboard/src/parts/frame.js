// The frame around every page (navigation, cluster health and the theme switch), and the sign-in form.

import { access, changeToken } from "../data/api.js";
import { leaderOf, useClusterName, useManages, useStatus } from "../data/cluster.js";
import { useDoctor } from "../data/doctor.js";
import { h } from "../dom.js";
import { counted, sentence } from "../format.js";
import { redraw } from "../live.js";
import { href } from "../route.js";
import { badge, button, notice } from "./blocks.js";
import { message, text } from "./text.js";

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
  if (error || isStale) return badge("Disconnected", "bad");
  if (!data) return badge("Connecting…");
  if (data.leader === null) return badge("No leader", "bad");
  const ready = data.members.filter(({ status, kind }) =>
    kind === "reserve" ? status : status?.ready,
  ).length;
  if (ready < data.members.length || !leaderOf(data))
    return badge(`${ready} of ${data.members.length} servers ready`, "warn");
  return badge("All servers ready", "good");
}

/** Returns a link to the doctor's findings if any of them need attention. */
function doctorWarnings() {
  const findings = useDoctor()?.poll.data?.findings ?? [];
  /** @type {(severity: string, noun: string, tone: string) => View} */
  const link = (severity, noun, tone) => {
    const found = findings.filter((finding) => finding.severity === severity).length;
    return found > 0 && h("a", { href: href("overview") }, badge(counted(found, noun), tone));
  };
  return [link("critical", "critical problem", "bad"), link("warning", "warning", "warn")];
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
  // Offer to sign in only if the ACL restricts this user. A token is no use to someone who has all
  // permissions.
  const isLimited = useManages() === false;
  const skip = () => document.querySelector("main")?.focus();
  return [
    h("button.skip", { type: "button", onclick: skip }, "Skip to content"),
    h(
      "header.bar",
      {},
      h("div.beside", {}, brand(), text(useClusterName() ?? "", "cluster-name")),
      h("nav", { "aria-label": "Pages" }, link),
      h(
        "div.tools",
        {},
        h("span.tools", { id: "health", role: "status" }, health(), doctorWarnings()),
        isLimited && badge("Limited permissions"),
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
    access.refusal = "an access token contains only ASCII characters. Check that you copied it correctly";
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
      message(
        "This cluster requires an access token. An operator can create one with `atomix permit token add NAME`.",
      ),
    ),
    h("div", { role: "alert" }, access.refusal && notice("bad", message(sentence(access.refusal)))),
    !isSecureContext &&
      notice("warn", "This page doesn't use HTTPS, so your token will be sent unencrypted."),
    h("label", {}, "Access token", h("input.mono", field)),
    h(
      "div.tools",
      {},
      h("button", { "data-tone": "primary" }, "Sign in"),
      button("Continue without a token", () => changeToken(null), { tone: "quiet" }),
    ),
    h("p.muted.small", {}, "Your browser keeps the token until you close this tab."),
  );
  return h("main.sign-in", { key: "sign-in" }, form);
}
