// The application of the cluster against which entities.test.ts can run.

import { serve } from "../src/index.js";
import { Probe } from "./kinds.js";

await serve(Probe);
