export function mibText(bytes: number): string {
  return `${Number((bytes / 2 ** 20).toFixed(1))} MiB`
}
