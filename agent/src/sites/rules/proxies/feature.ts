/**
 * The entry point through which other features read the setting of trusted proxies: the load
 * balancers and CDNs that may report a visitor's address. The feature has nothing to start and no
 * routes, because the setting is an ordinary rule (kind.ts).
 */
export { PROXY_ID, PROXY_PROTOCOL, type ProxyRule, schemeSourceOf } from './schema.ts'
