/** The app to which the other modules add their kinds. */
// [START app]
import { App } from "./writ/index.js";

export const app = new App("store.v1");
// [END app]
