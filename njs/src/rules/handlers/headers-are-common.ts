import { isCommonHeader } from '../../../../agent/src/sites/model/sites/common-headers.ts'

/** For `proxy_no_cache`: '1' if the request has no header that may identify its visitor. */
export default function headersAreCommon(r: NginxHTTPRequest): string {
  return r.rawHeadersIn.every(line => isCommonHeader(line[0])) ? '1' : ''
}
