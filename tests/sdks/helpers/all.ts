export * from "./notes.ts";
export { noteOf as passedOn } from "./notes.ts";
