// Draws the map of the partitions: colour for the owner, strength for the load. A canvas, because
// there may be 65,536 cells.
import { lookUpPartition } from "./lookup.js";

const CELL_MAX = 44;
const HEIGHT_WANTED = 260;
const MARK_MS = 4000; // how long a partition stays outlined after it has moved
const HUES = [222, 28, 152, 330, 268, 52, 188, 2];

const element = (id) => document.getElementById(id);
const canvas = element("map");
const slots = new Map(); // member name -> colour slot, which never changes
const movedAt = new Map(); // partition -> when its owner changed
let map, grid, pointed;

function colour(name) {
  const slot = slots.get(name);
  return `hsl(${HUES[slot] ?? (slot * 137.5) % 360} 72% 52%)`;
}

// A name's ordinal, as in demo-2, chooses its slot, so that every member's page has the same colours.
function assignSlots(names) {
  const used = new Set(slots.values());
  for (const name of names.filter((each) => !slots.has(each))) {
    let slot = Number(name.match(/\d{1,2}$/)?.[0] ?? 0);
    while (used.has(slot)) slot++;
    used.add(slot);
    slots.set(name, slot);
  }
}

function layOut(count) {
  const scale = devicePixelRatio;
  const width = Math.floor(canvas.parentElement.clientWidth * scale);
  const fitting = Math.floor(Math.sqrt((width * HEIGHT_WANTED * scale) / count));
  const size = Math.max(2, Math.min(Math.floor(CELL_MAX * scale), fitting));
  const columns = Math.max(1, Math.floor(width / size));
  Object.assign(canvas, { width, height: Math.ceil(count / columns) * size });
  return { size, columns, side: size - (size < 5 ? 0 : Math.ceil(size / 16)) };
}

const corner = (partition) => [(partition % grid.columns) * grid.size, Math.floor(partition / grid.columns) * grid.size];

function draw() {
  if (!map?.owners.length) return;
  grid = layOut(map.owners.length);
  const [pen, style, { side }] = [canvas.getContext("2d", { willReadFrequently: true }), getComputedStyle(canvas), grid];
  const colours = map.members.map(colour);
  pen.fillStyle = style.getPropertyValue("--card");
  pen.fillRect(0, 0, canvas.width, canvas.height);
  map.owners.forEach((owner, partition) => {
    pen.globalAlpha = 0.28 + 0.0072 * map.shades[partition];
    pen.fillStyle = colours[owner] ?? style.getPropertyValue("--dim");
    pen.fillRect(...corner(partition), side, side);
  });
  pen.globalAlpha = 1;
  for (const [partition, target] of Object.entries(map.targets)) {
    const [x, y] = corner(partition);
    pen.fillStyle = colours[target];
    pen.fill(new Path2D(`M${x + side} ${y}v${side}h${-side}z`));
  }
  pen.strokeStyle = pen.fillStyle = style.color;
  pen.lineWidth = Math.max(1, side / 16);
  pen.globalAlpha = Math.min(1, 0.2 + side / 24); // a full outline would hide a small cell's colour
  for (const partition of movedAt.keys()) {
    const [x, y] = corner(partition).map((each) => each + pen.lineWidth / 2);
    pen.strokeRect(x, y, side - pen.lineWidth, side - pen.lineWidth);
  }
  pen.globalAlpha = 1;
  annotate(pen);
}

// Returns black or white, whichever has the higher contrast (WCAG 2) to the middle of a cell.
function inkFor(pen, partition) {
  const { data } = pen.getImageData(...corner(partition).map((each) => each + grid.side * 0.4), 1, 1);
  const [red, green, blue] = [...data].map((each) => ((each / 255 + 0.055) / 1.055) ** 2.4);
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue > 0.179 ? "#000" : "#fff";
}

// Draws the pins, and the partitions' numbers if the cells are large enough.
function annotate(pen) {
  const { side } = grid;
  for (const partition of map.pins) {
    const [x, y] = corner(partition).map((each) => each + side / 5);
    pen.fillStyle = inkFor(pen, partition);
    pen.beginPath();
    pen.arc(x, y, Math.max(1, side / 10), 0, 2 * Math.PI);
    pen.fill();
  }
  if (side < 26 * devicePixelRatio) return;
  pen.font = `600 ${12 * devicePixelRatio}px system-ui, sans-serif`;
  Object.assign(pen, { textAlign: "center", textBaseline: "middle" });
  map.owners.forEach((_, partition) => {
    pen.fillStyle = inkFor(pen, partition);
    pen.fillText(partition, ...corner(partition).map((each) => each + side / 2));
  });
}

const loadOf = (partition) => map.heaviest * (map.shades[partition] / 100) ** 2;
const loadText = (load) => `${load.toLocaleString("en", { maximumSignificantDigits: 2 })} ${map.unit}`;

function showLegend() {
  const loads = map.members.map(() => 0);
  map.owners.forEach((owner, partition) => owner >= 0 && (loads[owner] += loadOf(partition)));
  const entries = map.members.map((name, at) => {
    const entry = Object.assign(document.createElement("span"), { textContent: `${name}: ${loadText(loads[at])}` });
    entry.style.setProperty("--owner", colour(name));
    return entry;
  });
  element("map-legend").replaceChildren(...entries);
}

function describe() {
  let text = "";
  if (pointed < map?.owners.length) {
    const [owner, target] = [map.members[map.owners[pointed]], map.members[map.targets[pointed]]];
    const move = target === undefined ? "" : `, moving to ${target}`;
    const pin = map.pins.includes(pointed) ? ", pinned" : "";
    text = `Partition ${pointed}: ${owner ?? "no owner"}${move}${pin}, ${loadText(loadOf(pointed))}`;
  }
  element("map-note").textContent = text;
}

function partitionAt(event) {
  const scale = canvas.width / canvas.clientWidth / grid.size;
  const column = Math.floor(event.offsetX * scale);
  const partition = Math.floor(event.offsetY * scale) * grid.columns + column;
  return column < grid.columns && partition < map.owners.length ? partition : undefined;
}

export function showMap(next) {
  const now = Date.now();
  map?.owners.forEach((owner, partition) => {
    if (map.members[owner] !== next.members[next.owners[partition]]) movedAt.set(partition, now);
  });
  for (const [partition, at] of movedAt) if (now - at > MARK_MS) movedAt.delete(partition);
  map = next;
  assignSlots(map.members);
  draw();
  showLegend();
  describe();
}

canvas.onpointermove = canvas.onpointerleave = (event) => {
  pointed = grid && event.type === "pointermove" ? partitionAt(event) : undefined;
  describe();
};
canvas.onclick = (event) => {
  pointed = grid && partitionAt(event);
  if (pointed !== undefined) {
    element("partition").value = pointed;
    lookUpPartition(pointed);
  }
  describe();
};
addEventListener("resize", draw);
