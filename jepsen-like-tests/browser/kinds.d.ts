/** The node generates this module. */
export const collections: Record<string, string>;
