/** A whole number, such as `1,000`. The first call of `toLocaleString` would add 7 MB to the process. */
export function thousands(count: number): string {
  return String(count).replace(/\B(?=(?:\d{3})+$)/g, ',')
}
