/** Which of nginx's modules speaks to the backends of a location. */
import type { SiteLocation } from '../../../model/sites/parts.ts'

/** The prefix of its directives. */
export type Module = 'proxy' | 'grpc'

export function moduleOf({ protocol }: SiteLocation): Module {
  return protocol?.startsWith('grpc') ? 'grpc' : 'proxy'
}
