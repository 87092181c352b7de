/** Sets up Amazon's client for one route to a bucket. */
import { Agent as HttpAgent } from 'node:http'
import { Agent as HttpsAgent } from 'node:https'
import { S3Client } from '@aws-sdk/client-s3'
import { HttpProxyAgent } from 'http-proxy-agent'
import { HttpsProxyAgent } from 'https-proxy-agent'
import { trustedRoots } from '../../../os/trusted-roots.ts'
import type { Credentials } from './storage.ts'

export interface Route {
  /** with the bucket in its path or in its host name */
  readonly bucketUrl: string
  readonly proxy: URL | null
}

/** An unused connection is closed before a firewall forgets it. */
const IDLE_MS = 15_000

/**
 * Every setting that the client would look up is given here. So it reads neither `~/.aws` nor `AWS_…`, and never asks a
 * metadata service.
 */
export function clientFor(route: Route, region: string, credentials: Credentials): S3Client {
  // The bundle pins the client's version, so its warning about Node 20 asks for nothing that an operator must do.
  Object.assign(process.env, { AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED: 'true' })
  const agent = agentFor(route)
  const signing = {
    name: 'sigv4',
    signingName: 's3',
    signingRegion: region,
    disableDoubleEncoding: true,
    properties: {},
  }
  return new S3Client({
    // The client adds fields to this object.
    credentials: { ...credentials },
    // Amazon's rules for endpoints refuse names of regions and buckets that other services allow.
    endpointProvider: () => ({
      url: new URL(route.bucketUrl),
      properties: { authSchemes: [signing] },
    }),
    endpoint: new URL(route.bucketUrl).origin,
    region: 'us-east-1',
    requestHandler: { httpAgent: agent, httpsAgent: agent },
    // Many services refuse the default, CRC32 in `x-amz-checksum-…`. Uploads have `Content-MD5` instead.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    // Some proxies respond with 417.
    expectContinueHeader: false,
    // retries.ts repeats requests, because the client does not resume a download.
    maxAttempts: 1,
    retryMode: 'standard',
    defaultsMode: 'standard',
    authSchemePreference: ['sigv4'],
    sigv4aSigningRegionSet: [region],
    disableClockSkewCorrection: false,
    disableS3ExpressSessionAuth: true,
    useArnRegion: false,
    useDualstackEndpoint: false,
    useFipsEndpoint: false,
    userAgentAppId: 'raft-nginx',
  })
}

function agentFor({ bucketUrl, proxy }: Route): HttpAgent {
  const usesTls = bucketUrl.startsWith('https:') || proxy?.protocol === 'https:'
  const tls = usesTls ? { secureContext: trustedRoots() } : {}
  const options = { keepAlive: true, timeout: IDLE_MS, ...tls }
  if (bucketUrl.startsWith('http:')) {
    return proxy === null ? new HttpAgent(options) : new HttpProxyAgent(proxy, options)
  }
  if (proxy === null) return new HttpsAgent(options)
  const agent = new HttpsProxyAgent(proxy, options)
  // The constructor's options are for the connection to the proxy, and these for the connection through it.
  // Without `secureEndpoint` the agent guesses from the call stack, and never reuses a tunnel.
  Object.assign(agent.options, tls, { secureEndpoint: true })
  return agent
}
