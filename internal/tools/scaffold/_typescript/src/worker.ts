/** Runs the handlers for a cluster. */
declare const process: { setSourceMapsEnabled(enabled: boolean): void };

// Stacks then name the source files. That applies only to modules that are loaded afterwards.
process.setSourceMapsEnabled(true);
const { app } = await import("./tickets.js");
await app.run();
