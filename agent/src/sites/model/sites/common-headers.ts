/**
 * Whether browsers, proxies or tracing add a request header of this name by themselves. Any other header may be an application's
 * key. nginx's script imports this file, so it must import nothing. The expressions are literals, because njs would compile
 * any other anew for each request.
 */
export function isCommonHeader(name: string): boolean {
  return (
    // browsers and crawlers
    /^(?:host|user-agent|accept(?:-charset|-encoding|-language)?|referer|origin|connection|keep-alive|te)$/i.test(
      name,
    ) ||
    /^(?:cache-control|pragma|priority|range|if-(?:range|none-match|modified-since)|content-(?:length|type))$/i.test(
      name,
    ) ||
    /^(?:sec-(?:fetch-.*|ch-.*|gpc|purpose|speculation-tags|browsing-topics)|upgrade(?:-insecure-requests)?|http2-settings)$/i.test(
      name,
    ) ||
    /^(?:dnt|from|alt-used|(?:x-)?purpose|x-moz|x-requested-with|service-worker|available-dictionary|x-playback-session-id)$/i.test(
      name,
    ) ||
    /^(?:save-data|device-memory|dpr|(?:viewport-)?width|rtt|downlink|ect)$/i.test(name) ||
    // proxies and CDNs
    /^(?:via|forwarded|cdn-loop|early-data|proxy-connection|surrogate-capability|x-real-ip|(?:x-|true-)?client-ip|x-scheme)$/i.test(
      name,
    ) ||
    /^(?:x-forwarded-(?:for|host|port|prefix|proto|protocol|scheme|server|ssl)|x-original-forwarded-for|x-varnish)$/i.test(
      name,
    ) ||
    /^(?:cf-(?:ray|visitor|worker|ew-via|connecting-ip.*|pseudo-ipv4|ip.*|region.*|timezone|postal-code|metro-code))$/i.test(
      name,
    ) ||
    /^(?:cloudfront-.*|x-amz-cf-id|fastly-(?:client.*|ff|ssl|orig-accept-encoding)|x-timer|akamai-origin-hop)$/i.test(
      name,
    ) ||
    /^(?:x-azure-(?:clientip|socketip|ref|fdid|requestchain.*|ja4-fingerprint)|x-appgw-trace-id)$/i.test(
      name,
    ) ||
    /^(?:x-envoy-(?:external-address|internal|attempt-count|expected-rq-timeout-ms|decorator-operation))$/i.test(
      name,
    ) ||
    // tracing
    /^(?:traceparent|tracestate|baggage|b3|x-b3-.*|sentry-trace|x-datadog-.*|newrelic|uber-trace-id)$/i.test(
      name,
    ) ||
    /^(?:(?:x-)?(?:request|correlation)-id|x-request-start|x-amzn-trace-id|x-cloud-trace-context)$/i.test(
      name,
    )
  )
}
