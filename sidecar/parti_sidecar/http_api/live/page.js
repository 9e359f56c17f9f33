// Displays the sidecar's server-sent events. The sidecar renders and escapes all markup.
import "./lookup.js";
import { showMap } from "./map.js";
import { isLive, keepingControlsStill, post, showHtml } from "./shared.js";

const CHART_S = 120;
const STALE_S = 2.5; // events come every second, or a little later while a member does not answer
const SILENCE_S = 12; // reconnect after this long without an event: a frozen sidecar keeps the connection open

const element = (id) => document.getElementById(id);
const buttons = document.querySelectorAll("#controls button");
let points = [];
let source, watchdog, updatedAt;

function setState(state) {
  if (document.body.dataset.state === state) return;
  document.body.dataset.state = element("status").textContent = state;
  // The attribute `disabled` would take the focus away.
  for (const button of buttons) button.setAttribute("aria-disabled", state !== "live");
  if (state === "live") return;
  element("served")?.remove();
  for (const claim of document.querySelectorAll("#state, #members .badge")) {
    claim.textContent = "unknown";
    claim.classList.remove("good", "warn", "bad");
  }
}

function showAge() {
  const seconds = (Date.now() - updatedAt) / 1000;
  if (isLive() && seconds > STALE_S) setState("stale");
  element("age").textContent = updatedAt && !isLive() ? `The figures are ${Math.floor(seconds)} s old.` : "";
}

function draw(rates) {
  const now = Date.now() / 1000;
  points = [...points.filter((point) => point.at > now - CHART_S), { at: now, ...rates }];
  const most = Math.max(1, ...points.flatMap((point) => [point.sent, point.failed]));
  const step = 10 ** Math.floor(Math.log10(most));
  const top = Math.ceil(most / step) * step;
  const runs = []; // split the line where data is missing, to show a gap
  points.forEach((point, at) => {
    if (!at || point.at - points[at - 1].at > SILENCE_S) runs.push([]);
    runs.at(-1).push(point);
  });
  const seconds = Math.max(5, now - points[0].at); // the chart fills its width from the start
  const x = (point) => 100 - (100 * (now - point.at)) / seconds;
  const line = (run, rate) => `M${run.map((one) => `${x(one)} ${100 - (100 * one[rate]) / top}`).join("L")}`;
  const show = (id, path) => element(id).setAttribute("d", runs.map(path).join(""));
  show("sent", (run) => line(run, "sent"));
  show("area", (run) => `${line(run, "sent")}V100H${x(run[0])}Z`);
  show("failed", (run) => (run.some((one) => one.failed) ? line(run, "failed") : ""));
  element("since").textContent = `${Math.round(seconds)} s ago`;
  element("scale").textContent = `0 to ${top.toLocaleString("en")}/s`;
}

function update({ parts, rates, map, epochs, controls }) {
  updatedAt = Date.now();
  const members = element("member");
  const [chosen, hadMembers] = [members.value, members.length > 0];
  for (const [id, html] of Object.entries(parts)) showHtml(element(id), html);
  if (hadMembers && members.value !== chosen) members.value = chosen; // do not silently select another member
  if (rates) draw(rates);
  element("controls").hidden = !controls;
  element("off").hidden = controls;
  element("refused").hidden = true;
  setState("live");
  if (map) showMap(map); // after the state, because a hidden map has no width
  showAge();
  document.dispatchEvent(new CustomEvent("live", { detail: { epochs } }));
}

function lost() {
  if (updatedAt) setState("disconnected");
  showAge();
}

// Reconnects, unless the tab is hidden: that stops sampling and frees one of the browser's six connections.
function connect() {
  source?.close();
  clearTimeout(watchdog);
  lost();
  if (document.hidden) return;
  watchdog = setTimeout(connect, SILENCE_S * 1000);
  source = new EventSource("live/events");
  source.onmessage = (event) => {
    clearTimeout(watchdog);
    watchdog = setTimeout(connect, SILENCE_S * 1000);
    keepingControlsStill(() => update(JSON.parse(event.data)));
  };
  source.onerror = () => {
    element("refused").hidden = source.readyState !== EventSource.CLOSED;
    lost();
  };
}

async function order(action) {
  const ofPartition = action === "move" || action === "unpin";
  if (!isLive() || !element("member").reportValidity()) return;
  if (ofPartition && !element("partition").reportValidity()) return;
  const { value: member, text: name } = element("member").selectedOptions[0];
  const partition = ofPartition ? element("partition").valueAsNumber : null;
  const what = {
    drain: `Drain ${name}`,
    uncordon: `Uncordon ${name}`,
    move: `Move partition ${partition} to ${name}`,
    unpin: `Unpin partition ${partition}`,
  }[action];
  if (!confirm(`${what}?`)) return;
  const report = (text, className) => Object.assign(element("outcome"), { textContent: `${what}: ${text}`, className });
  report("waiting", "dim");
  try {
    const { status, value } = await post("order", { action, member, partition });
    report(value.message, { 200: "good", 202: "warn" }[status] ?? "bad");
  } catch {
    report("outcome unknown: the sidecar did not answer", "bad");
  }
}

for (const button of buttons) button.onclick = () => order(button.value);
setInterval(() => keepingControlsStill(showAge), 250);
document.addEventListener("visibilitychange", connect);
connect();
