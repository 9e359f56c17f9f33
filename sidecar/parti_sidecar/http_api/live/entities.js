// The section on entities. Keys and states are the application's data, so this script sets them only as text.
import { visible, visibleJson } from "./escapes.js";
import { post, showHtml, spanText } from "./shared.js";

const RETRY_S = 3; // the worker may attach after the page has loaded

const element = (id) => document.getElementById(`entity-${id}`);
const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
const section = document.getElementById("entities");
let kinds = [];
let knownEpochs, latest, answeredAt;
let nextPage = null; // asks for the page after the one that is shown
let nextSetUpAt = 0;
let clickedKey = null; // the exact key whose escapes the key field shows, until the field is edited

function keyLink({ key }) {
  const link = create("a", { href: "#entities", textContent: visible(key) });
  link.dataset.key = JSON.stringify(key);
  return link;
}

function showClickedKey(event) {
  if (!event.target.dataset.key) return;
  event.preventDefault();
  clickedKey = JSON.parse(event.target.dataset.key);
  element("key").value = visible(clickedKey);
  element("kind").value = latest.kind;
  listMethods();
  element("answer").focus({ preventScroll: true }); // the answer replaces the link
  ask("state", { key: clickedKey });
}

// The button stays where it is, and keeps the focus, which the attribute `disabled` would take away.
function offerPage(asking) {
  nextPage = asking;
  element("more").setAttribute("aria-disabled", !asking);
}

// An answer is not refreshed, because that would show up as traffic.
function showAge() {
  element("age").textContent = answeredAt ? `As of ${spanText(Date.now() - answeredAt)} ago` : "";
}

async function ask(action, more = {}) {
  const [kind, method] = ["kind", "method"].map((id) => element(id).value);
  const key = clickedKey ?? element("key").value;
  if (["state", "call"].includes(action) && !more.key && !element("key").reportValidity()) return;
  if (action === "call" && !confirm(visible(`Call ${kind}.${method} of ${key}?`))) return;
  const question = { action, kind, key, method, arguments: element("arguments").value, ...more };
  latest = question;
  const subject = question.key ? `${question.kind} "${question.key}"` : question.kind;
  const titles = { keys: `Keys of ${question.kind}`, state: `State of ${subject}`, reminders: `Reminders and tells of ${subject}` };
  element("title").textContent = visible(titles[action] ?? `Result of ${method} of ${subject}`);
  const show = (className, ...children) => {
    element("answer").className = className;
    element("answer").replaceChildren(...children);
  };
  offerPage(null);
  answeredAt = undefined;
  showAge();
  show("dim", "waiting");
  try {
    const { ok, text, value } = await post("entities", question);
    if (question !== latest) return; // a slow reply must not appear under a later question
    const paged = ok && ["keys", "reminders"].includes(action);
    if (!ok) show("bad", value.executed === "UNKNOWN" ? "outcome unknown: " : "", value.message ? visible(value.message) : visibleJson(text));
    else if (action === "reminders" && value.html) {
      show("");
      showHtml(element("answer"), value.html);
    } else if (paged && !value.items?.length) show("dim", value.after ? "None so far. The next page continues the search." : `No ${action}.`);
    else if (action === "state" && value === null) show("dim", "No saved state.");
    else if (action === "keys") show("", ...value.items.flatMap((item) => [keyLink(item), "\n"]));
    else show("", visibleJson(text));
    element("answer").scrollTop = 0;
    offerPage(paged && value.after ? () => ask(action, { kind: question.kind, key: question.key, after: value.after, group: value.group }) : null);
    answeredAt = Date.now();
    showAge();
  } catch {
    if (question === latest) show("bad", action === "call" ? "outcome unknown: " : "", "the sidecar did not answer");
  }
}

// Replaces the options of a list if they have changed, and keeps its choice if that still exists.
function offer(select, names) {
  const chosen = select.value;
  if (JSON.stringify(names) === JSON.stringify([...select.options].map(({ value }) => value))) return;
  select.replaceChildren(...names.map((name) => new Option(name, name)));
  if (names.includes(chosen)) select.value = chosen;
}

function listMethods() {
  offer(element("method"), Object.keys(kinds[element("kind").selectedIndex]?.methods ?? {}));
}

async function setUp() {
  const { value: setup } = await post("entities", { action: "setup" });
  if (!setup.served) return false;
  const { ok, value } = await post("entities", { action: "kinds" });
  if (!ok) return false;
  kinds = value;
  offer(element("kind"), kinds.map(({ kind }) => kind));
  listMethods();
  element("calling").hidden = !setup.controls;
  section.hidden = false;
  return true;
}

// Asks for the kinds when the workers may have changed. Polling would show up as traffic.
async function followWorkers({ detail: { epochs } }) {
  if (epochs === knownEpochs || Date.now() < nextSetUpAt) return;
  [knownEpochs, nextSetUpAt] = [epochs, Infinity];
  const isDone = await setUp().catch(() => false);
  if (!isDone) knownEpochs = undefined;
  nextSetUpAt = isDone ? 0 : Date.now() + RETRY_S * 1000;
}

function onEnter(field, action) {
  field.onkeydown = (event) => {
    if (event.key === "Enter" && !event.isComposing) ask(action);
  };
}

for (const button of section.querySelectorAll("button[value]")) button.onclick = () => ask(button.value);
onEnter(element("key"), "state");
onEnter(element("arguments"), "call");
element("answer").onclick = showClickedKey;
element("more").onclick = () => nextPage?.();
setInterval(showAge, 1000);
element("kind").onchange = listMethods;
element("key").oninput = () => (clickedKey = null);
document.addEventListener("live", followWorkers);
