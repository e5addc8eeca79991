/** The version of this copy of the library. */
export const VERSION = "0.14.0";
