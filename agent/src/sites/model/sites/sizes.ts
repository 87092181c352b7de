export const MIB = 2 ** 20

/** Of a size as nginx writes it, such as `512`, `20m` or `1G`. */
export function bytesOfSize(size: string): number {
  return Number.parseInt(size, 10) * 1024 ** ('kmg'.indexOf(size.slice(-1).toLowerCase()) + 1)
}
