// Serves the built panel with an invented cluster, for work on its appearance.
import { inventCluster } from "./invented/data.mjs";
import { serve } from "./invented/server.mjs";

console.log((await serve(inventCluster(), 7480)).origin);
