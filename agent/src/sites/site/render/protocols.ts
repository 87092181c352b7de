/** Determines which of nginx's modules talks to the backends of a location. */
import type { SiteLocation } from '../../model/sites/parts.ts'

/** A module, named by the prefix of its directives. */
export type NginxModule = 'proxy' | 'grpc' | 'fastcgi' | 'uwsgi'

export function nginxModuleOf({ protocol }: SiteLocation): NginxModule {
  if (protocol === 'fastcgi' || protocol === 'uwsgi') return protocol
  return protocol?.startsWith('grpc') ? 'grpc' : 'proxy'
}
