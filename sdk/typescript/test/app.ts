// The application of the cluster against which the entities*.test.ts can run.

import { serve } from "../src/index.js";
import { Journal, Probe } from "./kinds.js";

await serve(Probe, Journal);
