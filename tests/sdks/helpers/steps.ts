export const first = (x: { note?: string }) => x.note;
