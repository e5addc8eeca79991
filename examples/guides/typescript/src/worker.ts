/** Runs the handlers and the sink function for a cluster. */
import "./carts.js";
import "./catalogs.js";
import "./deliveries.js";
import "./subscriptions.js";
import "./tills.js";
// [START main]
import "./orders.js"; // importing a module adds its kinds to the app
import { app } from "./store.js";

await app.run();
// [END main]
