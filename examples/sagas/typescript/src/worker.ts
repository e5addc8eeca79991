import { app } from "./order.js";

await app.run();
