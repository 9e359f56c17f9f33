// Documents in parti's own store, each behind a fence: an older epoch can neither load nor save.
// A real application keeps large documents in a database, with the same condition.

async function fenced(name, epoch, action) {
  const fence = { key: `docs/${name}/epoch`, value: epoch.padStart(20, "0") };
  const txn = {
    compare: [{ ...fence, relation: "greater" }],
    otherwise: [{ op: "put", ...fence }, { key: `docs/${name}/state`, ...action }],
  };
  const url = `${process.env.PARTI_URL}/v1/txn`;
  const signal = AbortSignal.timeout(15_000);
  const reply = await fetch(url, { method: "POST", body: JSON.stringify(txn), signal });
  const answer = await reply.json();
  if (!reply.ok) throw new Error(answer.message);
  if (answer.succeeded) throw new Error(`epoch ${epoch} is over`);
  return answer.results[1];
}

export async function load(name, epoch) {
  const { value, value_base64 } = await fenced(name, epoch, { op: "get" });
  return value_base64 ? Buffer.from(value_base64, "base64") : Buffer.from(value);
}

export async function save(name, epoch, state) {
  await fenced(name, epoch, { op: "put", value_base64: Buffer.from(state).toString("base64") });
}
