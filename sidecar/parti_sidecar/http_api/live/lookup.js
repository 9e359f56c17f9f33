// The lookup of a key or partition. It repeats its search, so that the answer follows a move.
import { isLive, keepingControlsStill, post, showHtml } from "./shared.js";

const REPEAT_S = 2;

const [form, field, found] = ["lookup-form", "lookup-text", "found"].map((id) => document.getElementById(id));
let current, timer;

function say(textContent, className) {
  found.replaceChildren(Object.assign(document.createElement("p"), { textContent, className }));
}

async function ask(search) {
  const answer = await post("lookup", search).catch(() => null);
  if (search !== current) return; // a later search has replaced it
  keepingControlsStill(() => {
    if (answer?.ok) showHtml(found, answer.value.html);
    else say(answer?.value.message ?? "The sidecar did not answer.", "bad");
  });
  repeatLater(search);
}

function repeatLater(search) {
  timer = setTimeout(() => (isLive() ? ask(search) : repeatLater(search)), REPEAT_S * 1000);
}

function begin(search) {
  clearTimeout(timer);
  current = search;
  keepingControlsStill(() => (search ? say("waiting", "dim") : found.replaceChildren()));
  if (search) ask(search);
}

export function lookUpPartition(partition) {
  field.value = partition;
  begin({ text: field.value, only_partition: true });
}

// The link's own action then scrolls to the answer.
document.getElementById("keys").onclick = ({ target }) => {
  if (!target.dataset.key) return;
  field.value = target.textContent;
  begin({ key: target.dataset.key });
};
form.onsubmit = (event) => {
  event.preventDefault();
  begin({ text: field.value });
};
field.oninput = () => field.value || begin(undefined);
