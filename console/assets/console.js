// Keeps a page of the console current, and adds keys and copying. Every page also works without this script.
"use strict";

// The silence after which the replica counts as gone. It sends something every second.
const MAX_SILENCE_MS = 3500;
const PROBE_TIMEOUT_MS = 1500;
// The time for which a replica may reach no majority before the page looks for another one.
const MAX_DOUBT_MS = 5000;
const TOAST_MS = 6000;

const parts = document.getElementById("parts");
let events = null;
let silenceTimer, toastTimer;
// The time since which the page has been out of date. A page that was opened in that state stays, for the operator.
let currentAt = null;

// Changes only what differs, so that focus, selection and scroll positions stay.
function patch(present, wanted) {
  const children = [...wanted.childNodes];
  children.forEach((next, at) => {
    const node = present.childNodes[at];
    if (!node) present.append(next);
    else if (node.isEqualNode(next)) return;
    else if (node.nodeName !== next.nodeName) node.replaceWith(next);
    else if (node.nodeType === Node.TEXT_NODE) node.data = next.data;
    else {
      for (const { name } of [...node.attributes]) if (!next.hasAttribute(name)) node.removeAttribute(name);
      for (const { name, value } of next.attributes) if (node.getAttribute(name) !== value) node.setAttribute(name, value);
      patch(node, next);
    }
  });
  while (present.childNodes.length > children.length) present.lastChild.remove();
}

function expectEvent() {
  clearTimeout(silenceTimer);
  silenceTimer = setTimeout(moveOn, MAX_SILENCE_MS);
}

// Follows the changes while the page is visible. Browsers allow only six connections to one server.
function follow() {
  events?.close();
  clearTimeout(silenceTimer);
  if (document.hidden) return;
  expectEvent();
  events = new EventSource(location.pathname + location.search);
  events.onmessage = ({ data }) => {
    expectEvent();
    document.getElementById("silence").hidden = true;
    for (const [at, html] of Object.entries(JSON.parse(data))) {
      const template = document.createElement("template");
      template.innerHTML = html;
      patch(parts.children[at], template.content);
    }
    if (!parts.querySelector(".doubt .banner")) currentAt = performance.now();
    else if (currentAt !== null && performance.now() - currentAt > MAX_DOUBT_MS) moveToReady();
  };
}

// Origins with the page's host name come first, because the session cookie is valid there.
function otherOrigins() {
  const hasSameHost = (origin) => Number(origin.startsWith(`${location.protocol}//${location.hostname}:`));
  const others = parts.dataset.origins.split(" ").filter((origin) => origin && origin !== location.origin);
  return others.sort((a, b) => hasSameHost(b) - hasSameHost(a));
}

const moveTo = (origin) => location.replace(`${origin}${location.pathname}${location.search}#moved`);

function probe(url) {
  const options = { mode: "no-cors", credentials: "include", signal: AbortSignal.timeout(PROBE_TIMEOUT_MS) };
  return fetch(url, options).catch(() => null);
}

// Opens the same screen at a replica that is ready. Behind one address, a new connection may lead to one.
async function moveToReady() {
  currentAt = performance.now();
  for (const origin of otherOrigins()) if (await probe(`${origin}/ui/ready`)) return moveTo(origin);
  follow();
}

// Opens the same screen at the first replica that answers. If this one has refused the stream, its page tells why.
async function moveOn() {
  const silence = document.getElementById("silence");
  silence.hidden = false;
  expectEvent();
  const others = otherOrigins();
  for (const origin of events.readyState === EventSource.CLOSED ? [location.origin, ...others] : others) {
    const answers = await probe(`${origin}/ui/icon.svg`);
    if (silence.hidden) return;
    if (answers && origin === location.origin) return location.reload();
    if (answers) return moveTo(origin);
  }
}

function toast(text) {
  const element = document.getElementById("toast");
  element.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => (element.textContent = ""), TOAST_MS);
}

document.addEventListener("click", async ({ target }) => {
  const command = target.dataset.copy;
  if (!command) return;
  try {
    await navigator.clipboard.writeText(command);
    toast(`Copied: ${command}`);
  } catch {
    // Pages without TLS have no clipboard.
    prompt("Copy this command:", command);
  }
});

document.addEventListener("keydown", (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, select")) return;
  const rows = [...document.querySelectorAll("tbody a, .panel li a, .changes li a")];
  const step = { j: 1, k: -1 }[event.key];
  const shortcuts = [...document.querySelectorAll("[aria-keyshortcuts]")];
  const shortcut = shortcuts.find((element) => element.getAttribute("aria-keyshortcuts") === event.key);
  const target = step ? rows[rows.indexOf(document.activeElement) + step] : shortcut;
  if (!target) return;
  event.preventDefault();
  target.focus();
  shortcut?.click();
});

if (location.hash === "#moved") {
  toast("Switched to this replica because the previous one became unavailable.");
  history.replaceState(null, "", location.pathname + location.search);
}
if (parts) {
  document.addEventListener("visibilitychange", follow);
  follow();
}
