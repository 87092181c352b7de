/**
 * Parses the backup location that a command is given: a directory, or `s3://BUCKET/PREFIX` with the
 * options `--s3-…` and the variables `AWS_…`. `backups set`, `backups verify`, `restore` and `init
 * --from` use it.
 */
import { readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import type { Command } from '../../cli/command.ts'
import { failure, usageError } from '../../cli/command-error.ts'
import { decodeText } from '../../lib/os/files.ts'
import { messageOf } from '../../lib/pure/error-message.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import {
  type Credentials,
  S3_PATTERNS,
  type StorageAccess,
  type StorageLocation,
} from './storage.ts'

export interface S3Options {
  readonly s3Endpoint?: string
  readonly s3Region?: string
  readonly s3Credentials?: string
}

type Variable =
  | 'AWS_ACCESS_KEY_ID'
  | 'AWS_SECRET_ACCESS_KEY'
  | 'AWS_SESSION_TOKEN'
  | 'AWS_REGION'
  | 'AWS_DEFAULT_REGION'
  | 'AWS_ENDPOINT_URL'
  | 'AWS_ENDPOINT_URL_S3'
type Environment = Readonly<Partial<Record<Variable, string | undefined>>>

export function addS3Options(command: Command): Command {
  return command
    .option('--s3-endpoint <url>', "URL of the storage (default: AWS_ENDPOINT_URL, or Amazon's)")
    .option('--s3-region <region>', 'region of the bucket (default: AWS_REGION, or us-east-1)')
    .option(
      '--s3-credentials <file>',
      'file with the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=… (default: these variables)',
    )
}

/**
 * Returns the location that `text` names, with its credentials.
 * @param text a path, or `s3://BUCKET/PREFIX`
 * @throws CommandError
 */
export function parseStorageAccess(
  text: string,
  options: S3Options,
  env: Environment,
): StorageAccess {
  if (text.startsWith('s3://')) {
    return {
      place: parseBucketLocation(text, options, env),
      credentials: readS3Credentials(options, env),
    }
  }
  if (/^\w+:/.test(text)) {
    throw usageError(
      'the backup location must be a directory or s3://BUCKET/PREFIX. Give the URL of an S3 server with --s3-endpoint',
    )
  }
  if ((options.s3Endpoint ?? options.s3Region ?? options.s3Credentials) !== undefined) {
    throw usageError(`${text} is a directory; the options --s3-… need s3://BUCKET/PREFIX`)
  }
  return { place: { kind: 'directory', path: resolve(text) }, credentials: null }
}

function parseBucketLocation(text: string, options: S3Options, env: Environment): StorageLocation {
  const [bucket = '', ...folders] = text.slice('s3://'.length).split('/')
  const prefix = folders.filter(folder => folder !== '').join('/')
  if (!S3_PATTERNS.bucket.test(bucket)) {
    throw usageError('the name of a bucket must have 3 to 63 letters, digits, dots and hyphens')
  }
  if (!S3_PATTERNS.prefix.test(prefix)) {
    throw usageError(
      `the prefix "${prefix}" is not valid: use at most 512 letters, digits, dots, underscores, hyphens and slashes. No folder name may begin with a dot`,
    )
  }

  const region = options.s3Region || env.AWS_REGION || env.AWS_DEFAULT_REGION || 'us-east-1'
  if (!S3_PATTERNS.region.test(region)) throw usageError(`"${region}" is not the name of a region`)

  const endpoint = options.s3Endpoint || env.AWS_ENDPOINT_URL_S3 || env.AWS_ENDPOINT_URL
  const url = parsedOrNull(() => new URL(endpoint || `https://s3.${region}.amazonaws.com`))
  if (url === null || !S3_PATTERNS.endpoint.test(url.origin) || url.href !== `${url.origin}/`) {
    throw usageError(
      'the endpoint of the storage must be a URL without a path or user name, such as https://s3.example.com',
    )
  }
  return { kind: 's3', endpoint: url.origin, region, bucket, prefix }
}

function readS3Credentials({ s3Credentials: file }: S3Options, env: Environment): Credentials {
  const values = file === undefined ? env : readAwsVariables(file)
  const { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey } = values
  if (!accessKeyId || !secretAccessKey) {
    throw usageError(
      file === undefined
        ? 'S3 needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY (sudo drops them), or use --s3-credentials FILE'
        : `${file} needs the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…`,
    )
  }
  if (values.AWS_SESSION_TOKEN) {
    throw usageError('temporary credentials (AWS_SESSION_TOKEN) do not work: use an access key')
  }
  if (![accessKeyId, secretAccessKey].every(key => S3_PATTERNS.key.test(key))) {
    throw usageError(
      'AWS_ACCESS_KEY_ID or AWS_SECRET_ACCESS_KEY is not valid: each must be at most 256 ASCII characters, without spaces',
    )
  }
  return { accessKeyId, secretAccessKey }
}

/** Reads a file of shell variables, or one like ~/.aws/credentials with a single profile. */
function readAwsVariables(file: string): Environment {
  let text: string
  try {
    text = decodeText(readFileSync(file))
  } catch (error) {
    throw failure(`cannot read ${file}: ${messageOf(error)}`)
  }
  const lines = [...text.matchAll(/^\s*(?:export\s+)?(aws_\w+)\s*=[ \t]*["']?([^\s"']*)/gim)]
  const pairs = lines.map(([, name = '', value]) => [name.toUpperCase(), value] as const)
  if (pairs.filter(([name]) => name === 'AWS_ACCESS_KEY_ID').length > 1) {
    throw usageError(`${file} has several access keys; give a file with only one`)
  }
  return Object.fromEntries(pairs)
}
