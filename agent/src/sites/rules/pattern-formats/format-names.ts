/**
 * The values of `raft-nginx redirect import --format`. Most formats are detected from the file's
 * content (formats.ts), so a format has a name here only if it can be mistaken for another. `csv`
 * is our own format. The list has a file of its own, so that the command's help need not load the
 * readers of all formats.
 */
export const FORMAT_NAMES = [
  'csv',
  'cloudflare',
  'cloudflare-pages',
  'netlify',
  'vercel-bulk',
  'webflow',
] as const
export type FormatName = (typeof FORMAT_NAMES)[number]
