/** Trusted proxies are only a kind of rule (`kind.ts`). This is what other features need to read it. */
export { PROXY_ID, PROXY_PROTOCOL, type ProxyRule, schemeOf } from './schema.ts'
