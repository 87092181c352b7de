/** The library has no types of its own. */
declare module 'proxy-from-env' {
  /** The proxy that the variables of this process name for a URL; empty if there is none. */
  export function getProxyForUrl(url: string): string
}
