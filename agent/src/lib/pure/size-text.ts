const MIB = 2 ** 20

/** Such as `12 KiB` or `64 MiB`, rounded up. */
export function sizeText(bytes: number): string {
  const isLarge = bytes >= 10 * MIB || (bytes > 0 && bytes % MIB === 0)
  return isLarge ? `${Math.ceil(bytes / MIB)} MiB` : `${Math.ceil(bytes / 1024)} KiB`
}
