// The frame around every page (navigation, cluster health and the theme switch), and the sign-in form.

import { access, changeToken, signOut } from "../data/api.js";
import { leaderOf, useClusterName, useManages, useStatus } from "../data/cluster.js";
import { useDoctor } from "../data/doctor.js";
import { useRoute } from "../data/poll.js";
import { h } from "../dom.js";
import { counted, sentence } from "../format.js";
import { redraw } from "../live.js";
import { href } from "../route.js";
import { badge, button, notice, staleNotice } from "./blocks.js";
import { message, text, visible } from "./text.js";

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
  const poll = useDoctor()?.poll;
  const findings = poll?.data?.findings ?? [];
  const props = { href: href("overview"), class: (poll?.isStale || useStatus().isStale) && "stale" };
  /** @type {(severity: string, noun: string, tone: string) => View} */
  const link = (severity, noun, tone) => {
    const found = findings.filter((finding) => finding.severity === severity).length;
    return found > 0 && h("a", props, badge(counted(found, noun), tone));
  };
  return [link("critical", "critical problem", "bad"), link("warning", "warning", "warn")];
}

/** Explains why a user who doesn't manage the cluster sees less than an administrator. */
function limitsNotice() {
  // Such a user only sees the sessions that have their own name.
  /** @type {string | null | undefined} */
  const name = useRoute("cluster/sessions", 60_000, { query: { limit: 1 } }).data?.sessions[0]?.client.name;
  return notice(
    "plain",
    h("strong", {}, name ? ["You are signed in as ", h("bdi", {}, visible(name)), ". "] : null),
    message(
      "You don't have the `manage` permission at `/`, so you can't see the doctor's findings or other " +
        "clients' sessions, close sessions, or control servers. To change data or tasks, you need `write` " +
        "for their path. An administrator can grant permissions with `atomix permit add`.",
    ),
  );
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
  // If the dashboard has lost its server, nothing on the page is current, even if it is rarely polled.
  const status = useStatus();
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
          ? button("Sign out", signOut, { tone: "quiet" })
          : isLimited && button("Sign in", askForToken, { tone: "quiet" }),
      ),
    ),
    h(
      "main",
      { tabindex: -1, "data-page": present },
      h(
        "div.page",
        { key: present },
        staleNotice(status),
        isLimited && limitsNotice(),
        h("div.stack", { class: status.isStale && "stale" }, content),
      ),
    ),
  ];
}

/** @returns {View} */
export function signIn() {
  // Keep asking, so that the form goes away if the cluster accepts the user once it has a leader.
  if (access.isUnconfirmed) useStatus();
  const unconfirmed = access.token
    ? "The cluster can't check tokens yet, because it has no leader. Your token will be tried again automatically."
    : "The cluster has no leader, so it can only accept the tokens that its running servers already know.";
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
    h("div", { role: "status" }, access.isUnconfirmed && notice("warn", unconfirmed)),
    !isSecureContext &&
      notice("warn", "This page doesn't use HTTPS, so your token will be sent unencrypted."),
    h("label", {}, "Access token", h("input.mono", field)),
    h(
      "div.tools",
      {},
      h("button", { "data-tone": "primary" }, "Sign in"),
      access.token && access.refusal && button("Try again", () => location.reload()),
      button("Continue without a token", () => changeToken(null), { tone: "quiet" }),
    ),
    h("p.muted.small", {}, "Your browser keeps the token until you close this tab."),
  );
  return h("main.sign-in", { key: "sign-in" }, form);
}
