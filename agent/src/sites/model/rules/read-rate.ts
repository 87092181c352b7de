/** Turns a rate as people type it, such as `10r/min`, into its short form. Commands use this without loading the schemas. */
export function readRate(text: string): string {
  return text.toLowerCase().replace(/^(\d+)r?\/(?:([smhd])(?:ec|econd|in|inute|our|ay)?)$/, '$1/$2')
}
