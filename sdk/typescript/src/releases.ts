/** The releases that a sandbox has served, and the turns that wait for newer code, as in a host. */

import { isDeepStrictEqual } from "node:util";
import type { Code } from "./entity.js";
import { ANYWHERE } from "./places.js";
import type { Answer, Line } from "./protocol.js";

type Turn = Pick<Line, "kind" | "turn_id" | "args" | "state">;

export class Releases {
  readonly #served: ReadonlyMap<string, Code>[] = [];
  /** By turn: why it waits, and the saved field that it would drop. */
  readonly #waiting = new Map<string, { busy: string; saved: string }>();

  /** Notes the kinds that the sandbox serves from now on. */
  deploy(kinds: ReadonlyMap<string, Code>): void {
    this.#served.push(kinds);
    this.#waiting.clear();
  }

  /** Returns why a turn that has run still waits, if it does. */
  obstacleOf(turn: Turn): string | undefined {
    const found = this.#waiting.get(nameOf(turn));
    return found && JSON.stringify(turn.state).includes(found.saved) ? found.busy : undefined;
  }

  /** Returns the answer that counts, if the code's answer depends on the fields that it drops. */
  judged(turn: Turn, code: Code, isStream: boolean, answer: Answer): Answer {
    for (const [place, objects] of Object.entries(answer.drops ?? {})) {
      const isDoubtful = answer.ok === undefined && place !== ANYWHERE;
      for (const [name, value] of objects.flatMap((each) => Object.entries(each))) {
        const declaring = this.#served.flatMap((kinds) => {
          const other = kinds.get(turn.kind);
          const fields = other?.shape.places.get(place);
          const counts = isDoubtful || other?.version === code.version;
          return counts && fields?.has(name) ? [fields.get(name)] : [];
        });
        const isDefault = (json?: string) => json && isDeepStrictEqual(JSON.parse(json), value);
        const isUnset = declaring.length ? declaring.every(isDefault) : !isDoubtful;
        if (isUnset && (answer.instead || !isDoubtful)) continue;
        const why =
          answer.busy ??
          answer.failed ??
          `the turn is not saved, because it replaces the object with state.${place}.${name}, ` +
            "which another release declares: deploy that release, or change or spread the object. " +
            "To remove the field on purpose, give it the value undefined";
        if (isStream) return { failed: why };
        const saved = JSON.stringify({ [name]: value }).slice(1, -1);
        const isInState = JSON.stringify(turn.state).includes(saved); // or else in a map
        this.#waiting.set(nameOf(turn), { busy: why, saved: isInState ? saved : "" });
        return { busy: why };
      }
    }
    return answer.instead ?? answer;
  }
}

function nameOf({ turn_id, args }: Turn): string {
  return JSON.stringify([turn_id, args]);
}
