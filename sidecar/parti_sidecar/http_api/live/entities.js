// The section on entities. Keys and states are the application's data, so they are only set as text.
import { visible, visibleJson } from "./escapes.js";

const SETUP_EVERY_S = 5; // the worker may attach after the page has loaded

const element = (id) => document.getElementById(`entity-${id}`);
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
let kinds = [];
let clickedKey = null; // the exact key whose escapes the key field shows, until the field is edited

async function post(question) {
  const answer = await fetch("live/entities", {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(question),
    signal: AbortSignal.timeout(30_000),
  });
  const text = await answer.text();
  return { ok: answer.ok, text, value: JSON.parse(text) };
}

function keyLink({ key }) {
  const onclick = (event) => {
    event.preventDefault();
    clickedKey = key;
    element("key").value = visible(key);
    ask("state", { key });
  };
  return create("a", { href: "#entities", textContent: visible(key), onclick });
}

async function ask(action, more = {}) {
  const [kind, method] = ["kind", "method"].map((id) => element(id).value);
  const key = clickedKey ?? element("key").value;
  if (["state", "call"].includes(action) && !more.key && !element("key").reportValidity()) return;
  if (action === "call" && !confirm(visible(`Call ${kind}.${method} of ${key}?`))) return;
  const question = { action, kind, key, method, arguments: element("arguments").value, ...more };
  const show = (className, ...children) => {
    element("answer").className = className;
    element("answer").replaceChildren(...children);
  };
  element("more").hidden = true;
  show("dim", "waiting");
  try {
    const { ok, text, value } = await post(question);
    const paged = ok && ["keys", "reminders"].includes(action);
    if (!ok) show("bad", value.executed === "UNKNOWN" ? "outcome unknown: " : "", value.message ? visible(value.message) : visibleJson(text));
    else if (paged && !value.items.length) show("dim", `No ${action}.`);
    else if (action === "state" && value === null) show("dim", "No saved state.");
    else if (action === "keys") show("", ...value.items.flatMap((item) => [keyLink(item), "\n"]));
    else show("", visibleJson(text));
    element("more").hidden = !(paged && value.after);
    element("more").onclick = () => ask(action, { kind, key, after: value.after });
  } catch {
    show("bad", action === "call" ? "outcome unknown: " : "", "the sidecar did not answer");
  }
}

function listMethods() {
  const { methods } = kinds[element("kind").selectedIndex];
  element("method").replaceChildren(...Object.keys(methods).map((name) => new Option(name, name)));
}

async function setUp() {
  if (document.hidden || document.body.dataset.state !== "live") return false;
  const { value: setup } = await post({ action: "setup" });
  if (!setup.served) return false;
  const { ok, value } = await post({ action: "kinds" });
  if (!ok) return false;
  kinds = value;
  element("kind").replaceChildren(...kinds.map(({ kind }) => new Option(kind, kind)));
  listMethods();
  element("calling").hidden = !setup.controls;
  document.getElementById("entities").hidden = false;
  return true;
}

async function setUpWhenServed() {
  if (await setUp().catch(() => false)) return;
  setTimeout(setUpWhenServed, document.body.dataset.state === "live" ? SETUP_EVERY_S * 1000 : 200);
}

for (const button of document.querySelectorAll("#entities button[value]")) button.onclick = () => ask(button.value);
element("kind").onchange = listMethods;
element("key").oninput = () => (clickedKey = null);
setUpWhenServed();
