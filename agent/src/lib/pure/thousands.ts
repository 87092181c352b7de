/** Formats a whole number, such as `1,000`. Unlike `toLocaleString`, it loads no locale data into memory. */
export function thousands(count: number): string {
  return String(count).replace(/\B(?=(?:\d{3})+$)/g, ',')
}
