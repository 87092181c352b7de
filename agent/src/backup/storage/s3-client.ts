/**
 * Configures the AWS SDK's S3 client for backups, so that it also works with other S3-compatible
 * services. `s3-connection.ts` creates one client for each route: a bucket's URL, with or without a
 * proxy.
 */
import { S3Client } from '@aws-sdk/client-s3'
import { agentFor } from '../../lib/os/proxy.ts'
import type { Credentials } from './storage.ts'

export interface Route {
  /** The bucket's URL, with the bucket in its path or in its host name. */
  readonly bucketUrl: string
  readonly proxy: URL | null
}

/**
 * Creates the client. The SDK looks up missing settings in `~/.aws`, in the variables `AWS_…` and
 * at a cloud's metadata service. To prevent those look-ups, every setting is given here.
 */
export function createS3Client(route: Route, region: string, credentials: Credentials): S3Client {
  // The bundle pins the SDK's version, so an operator need not act on its warning about Node 20.
  Object.assign(process.env, { AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED: 'true' })
  const agent = agentFor(route.bucketUrl, route.proxy)
  const signing = {
    name: 'sigv4',
    signingName: 's3',
    signingRegion: region,
    disableDoubleEncoding: true,
    properties: {},
  }
  return new S3Client({
    // The credentials are copied, because the SDK adds fields to the object that it gets.
    credentials: { ...credentials },
    // Amazon's rules for endpoints refuse names of regions and buckets that other services allow.
    endpointProvider: () => ({
      url: new URL(route.bucketUrl),
      properties: { authSchemes: [signing] },
    }),
    endpoint: new URL(route.bucketUrl).origin,
    region: 'us-east-1',
    requestHandler: { httpAgent: agent, httpsAgent: agent },
    // By default the SDK sends a CRC32 in `x-amz-checksum-…`, which many services refuse. Uploads
    // carry `Content-MD5` instead.
    requestChecksumCalculation: 'WHEN_REQUIRED',
    responseChecksumValidation: 'WHEN_REQUIRED',
    // Some proxies respond to `Expect: 100-continue` with 417.
    expectContinueHeader: false,
    // The SDK's own retries are off, because they cannot resume a download. `retries.ts` repeats
    // failed requests instead.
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
