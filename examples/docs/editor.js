// Binds the page's text area to the Yjs document that the URL's fragment names.
import { HocuspocusProvider } from "@hocuspocus/provider";
import * as Y from "yjs";

const name = location.hash.slice(1) || "welcome";
const area = document.querySelector("textarea");
const shared = new Y.Doc();
const text = shared.getText();

document.querySelector("h1").textContent = name;
addEventListener("hashchange", () => location.reload());
new HocuspocusProvider({
  url: `${location.origin.replace("http", "ws")}/docs/${name}`,
  name,
  document: shared,
  onStatus: ({ status }) => (document.querySelector("output").value = status),
});

// Replace the characters between the unchanged beginning and end.
area.addEventListener("input", () => {
  const [before, after] = [[...text.toString()], [...area.value]];
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head++;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail++;
  const middle = (characters) => characters.slice(head, characters.length - tail).join("");
  const start = before.slice(0, head).join("").length;
  shared.transact(() => {
    text.delete(start, middle(before).length);
    text.insert(start, middle(after));
  });
});

// Show the edits of others, and keep the selection at its characters.
let selection = [];
shared.on("beforeTransaction", () => {
  const ends = [area.selectionStart, area.selectionEnd];
  selection = ends.map((end) => Y.createRelativePositionFromTypeIndex(text, end));
});
text.observe((_, { local }) => {
  if (local) return;
  area.value = text.toString();
  const ends = selection.map((end) => Y.createAbsolutePositionFromRelativePosition(end, shared));
  area.setSelectionRange(...ends.map((end) => end?.index ?? 0));
});
