/** A real S3 server for tests: SeaweedFS, on loopback. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { CreateBucketCommand, DeleteObjectCommand, PutObjectCommand } from '@aws-sdk/client-s3'
import { ensureCondaPackages } from '../../../scripts/lib/conda.ts'
import { ROOTS } from '../../../scripts/lib/matrix.ts'
import { portTakenBy } from '../../../scripts/lib/ports.ts'
import { launch, type Started } from '../../../scripts/lib/processes.ts'
import { until } from '../../../scripts/lib/until.ts'
import { createS3Client } from '../../src/backup/storage/s3-connection.ts'
import { type Owner, temporaryDirectory } from '../whole-cluster/harness.ts'

const FOLDER = join(ROOTS, 'seaweedfs')
const PARTS = ['s3', 'master', 'volume', 'filer']
/** Above the ports of test clusters, and below those that the kernel takes for clients. */
const FIRST_PORT = 32_000

export const CREDENTIALS = { accessKeyId: 'test-access', secretAccessKey: 'test/secret+key' }
export const BUCKET = 'backups'

/** Installs it unless it is there. @returns why it is missing, or null */
export function ensureS3Server(): string | null {
  return ensureCondaPackages(FOLDER, 'seaweedfs=4')
}

/** Resolves when `BUCKET` takes files. */
export async function startS3Server(owner: Owner): Promise<{ endpoint: string; server: Started }> {
  const directory = temporaryDirectory(owner)
  const config = join(directory, 's3.json')
  const port = await freePorts(2 * PARTS.length)
  const { accessKeyId: accessKey, secretAccessKey: secretKey } = CREDENTIALS
  const actions = ['Admin', 'Read', 'Write', 'List']
  const identities = [{ name: 'test', credentials: [{ accessKey, secretKey }], actions }]
  writeFileSync(config, JSON.stringify({ identities }))
  const args = [
    ...['server', '-s3', '-ip=127.0.0.1', `-dir=${directory}`, `-s3.config=${config}`],
    ...['-master.telemetry=false', '-master.peers=none', '-s3.port.iceberg=0'],
    ...['-master.volumeSizeLimitMB=256', '-volume.max=64', '-volume.minFreeSpace=0'],
    ...['s3', 'filer'].map(part => `-${part}.localSocket=${join(directory, `${part}.sock`)}`),
    ...PARTS.flatMap((part, at) => [
      `-${part}.port=${port + 2 * at}`,
      `-${part}.port.grpc=${port + 2 * at + 1}`,
    ]),
  ]
  const logFile = join(directory, 'weed.log')
  const server = launch({ program: join(FOLDER, 'bin/weed'), args, logFile })
  owner.teardown(() => server.end())
  const endpoint = `http://127.0.0.1:${port}`
  const route = { bucketUrl: `${endpoint}/${BUCKET}`, proxy: null }
  const client = createS3Client(route, 'us-east-1', CREDENTIALS)
  const file = { Bucket: BUCKET, Key: 'ready' }
  const takesFiles = async () => {
    // An earlier attempt may have created it.
    await client.send(new CreateBucketCommand({ Bucket: BUCKET })).catch(() => null)
    await client.send(new PutObjectCommand({ ...file, Body: 'yes' }))
    await client.send(new DeleteObjectCommand(file))
    return true
  }
  await until('the S3 server takes files', () => takesFiles().catch(() => false), 90_000)
  return { endpoint, server }
}

async function freePorts(count: number): Promise<number> {
  for (let first = FIRST_PORT; ; first += count) {
    const ports = Array.from({ length: count }, (_, at) => portTakenBy(first + at))
    if ((await Promise.all(ports)).every(user => user === null)) return first
  }
}
