/** The formats that cannot always be detected from a file. `csv` is our own format. */
export const FORMAT_NAMES = [
  'csv',
  'cloudflare',
  'cloudflare-pages',
  'netlify',
  'vercel-bulk',
  'webflow',
] as const
export type FormatName = (typeof FORMAT_NAMES)[number]
