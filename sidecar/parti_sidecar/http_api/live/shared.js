// What the page's scripts share: requests to the sidecar, and the display of its markup.

// Posts a JSON document to a route below /live/. Rejects if the sidecar does not answer.
export async function post(route, document) {
  const answer = await fetch(`live/${route}`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(document),
    signal: AbortSignal.timeout(30_000),
  });
  const text = await answer.text();
  return { ok: answer.ok, status: answer.status, text, value: JSON.parse(text) };
}

// Replaces only what differs, so that focus, selected text and a click under way survive.
function patch(shown, wanted) {
  const children = [...wanted.childNodes];
  children.forEach((child, at) => {
    const old = shown.childNodes[at];
    if (!old) shown.append(child);
    else if (old.cloneNode().isEqualNode(child.cloneNode())) patch(old, child);
    else old.replaceWith(child);
  });
  while (shown.childNodes.length > children.length) shown.lastChild.remove();
}

// Shows markup in an element. Only the sidecar renders markup, and it escapes all text in it.
export function showHtml(element, html) {
  const template = document.createElement("template");
  template.innerHTML = html;
  patch(element, template.content);
}

// Changes the page, and scrolls so that the visible controls stay where they were. At the top of
// the page it does not scroll, because that would hide a new banner.
export function keepingControlsStill(change) {
  const isVisible = (element) => {
    const { top, bottom } = element.getBoundingClientRect();
    return bottom > 0 && top < innerHeight && bottom > top;
  };
  const candidates = ["main :is(input, select, button, [tabindex]):focus", "#controls", "#entities"];
  const anchor = scrollY > 0 && candidates.map((each) => document.querySelector(each)).find((each) => each && isVisible(each));
  const before = anchor && anchor.getBoundingClientRect().top;
  change();
  const shift = anchor && anchor.getBoundingClientRect().top - before;
  if (shift) scrollBy(0, shift); // even a scroll by 0 would interrupt the user's own
}

export const isLive = () => document.body.dataset.state === "live";

// Returns a duration in its largest unit, such as "3 min".
export function spanText(ms) {
  const [unit, of] = [["d", 86_400_000], ["h", 3_600_000], ["min", 60_000]].find(([, of]) => ms >= of) ?? ["s", 1000];
  return `${Math.floor(ms / of)} ${unit}`;
}
