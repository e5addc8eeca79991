// These declarations let the examples compile without the package @types/node.
declare module "node:assert/strict";
declare module "node:process";
declare module "node:test";
declare module "node:http";
