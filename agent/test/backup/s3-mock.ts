/** A bucket in memory, on loopback, with the faults and restrictions of real services. It also acts as a proxy to itself. */
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createTlsServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import type { Bucket } from '../../src/backup/storage/storage.ts'
import { NETWORK_VARIABLES } from '../../src/lib/os/network-variables.ts'
import type { Owner } from '../whole-cluster/harness.ts'

type Kind = 'LIST' | 'GET' | 'HEAD' | 'PUT' | 'DELETE' | 'BEGIN' | 'PART' | 'COMPLETE' | 'ABORT'

export interface Request {
  readonly kind: Kind
  /** of a listing: its prefix */
  readonly key: string
  readonly url: URL
  readonly headers: IncomingMessage['headers']
  readonly body: Buffer
}

export type Fault =
  | { readonly status: number; readonly code?: string; readonly message?: string }
  /** The request does not reach the storage. Something else responds with 200, without `Content-Length` if this is HTML. */
  | { readonly page: string }
  /** The request takes effect. After so many bytes of the response its connection is closed, stalls, or the body ends. */
  | { readonly afterBytes: number; readonly ending: 'close' | 'stall' | 'end' }

interface Reply {
  readonly status: number
  readonly body: Buffer | string
  readonly headers?: Record<string, string>
}

export const SLOW_DOWN = { status: 503, code: 'SlowDown', message: 'Reduce your request rate.' }
export const MOCK_CREDENTIALS = { accessKeyId: 'mock-access', secretAccessKey: 'mock-secret' }
const BUCKET = 'backups'
const KINDS_IN_UPLOAD: Record<string, Kind> = { PUT: 'PART', POST: 'COMPLETE', DELETE: 'ABORT' }

/** No test may reach a proxy of the host on which it runs. */
export function clearNetworkVariables(): void {
  for (const name of NETWORK_VARIABLES) process.env[name] = ''
}

export class S3Mock {
  readonly files = new Map<string, Buffer>()
  readonly uploads = new Map<string, Buffer[]>()
  readonly requests: Request[] = []
  faultOf: (request: Request) => Fault | null = () => null
  pageSize = 1_000
  ignoresRange = false
  endpoint = ''
  port = 0

  static async start(owner: Owner, tls?: { key: Buffer; cert: Buffer }): Promise<S3Mock> {
    const mock = new S3Mock()
    const serve = (incoming: IncomingMessage, outgoing: ServerResponse): void =>
      void mock.#serve(incoming, outgoing).catch(() => outgoing.destroy())
    const server = tls === undefined ? createServer(serve) : createTlsServer(tls, serve)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    owner.teardown(() => {
      server.closeAllConnections()
      server.close()
    })
    mock.port = (server.address() as AddressInfo).port
    mock.endpoint = `${tls === undefined ? 'http' : 'https'}://127.0.0.1:${mock.port}`
    return mock
  }

  get place(): Bucket {
    const { endpoint } = this
    return { kind: 's3', endpoint, region: 'us-east-1', bucket: BUCKET, prefix: 'edge' }
  }

  /** The next requests of this kind get these faults, one each. @param part of their keys */
  failNext(kind: Kind, faults: readonly Fault[], part = ''): void {
    const left = [...faults]
    const others = this.faultOf
    this.faultOf = request =>
      (request.kind === kind && request.key.includes(part) && left.shift()) || others(request)
  }

  count(kind: Kind): number {
    return this.requests.filter(request => request.kind === kind).length
  }

  async #serve(incoming: IncomingMessage, outgoing: ServerResponse): Promise<void> {
    const request = await parse(incoming)
    this.requests.push(request)
    const fault = this.faultOf(request)
    if (fault !== null && 'page' in fault) {
      if (fault.page.startsWith('<html')) outgoing.writeHead(200, { 'Content-Type': 'text/html' })
      return void outgoing.end(fault.page)
    }
    const isRefused = fault !== null && 'status' in fault
    const reply = isRefused ? errorReply(fault) : this.#replyTo(request)
    const body = Buffer.from(reply.body)
    const headers = { ETag: '"x"', 'Content-Length': body.length, ...reply.headers }
    if (fault === null || isRefused) return void outgoing.writeHead(reply.status, headers).end(body)
    const start = body.subarray(0, fault.afterBytes)
    if (fault.ending === 'end') return void outgoing.writeHead(reply.status).end(start)
    outgoing.writeHead(reply.status, headers).write(start, () => {
      if (fault.ending === 'close') outgoing.socket?.end()
    })
  }

  #replyTo(request: Request): Reply {
    const { kind, key, url, headers, body } = request
    const id = url.searchParams.get('uploadId') ?? ''
    const parts = this.uploads.get(id)
    // As services that do not know Amazon's newer checksums.
    if (/x-amz-(?:sdk-)?checksum|aws-chunked/.test(JSON.stringify(headers))) {
      return errorReply({ status: 501, code: 'NotImplemented' })
    }
    // As a bucket with Object Lock.
    const digest = createHash('md5').update(body).digest('base64')
    if ((kind === 'PUT' || kind === 'PART') && headers['content-md5'] !== digest) {
      return errorReply({ status: 400, code: 'InvalidRequest', message: 'Content-MD5 is required' })
    }
    if (id !== '' && parts === undefined) return errorReply({ status: 404, code: 'NoSuchUpload' })
    switch (kind) {
      case 'LIST':
        return this.#list(url.searchParams)
      case 'GET':
      case 'HEAD':
        return this.#read(request)
      case 'PUT':
        this.files.set(key, body)
        return { status: 200, body: '' }
      case 'DELETE':
        this.files.delete(key)
        return { status: 204, body: '' }
      case 'BEGIN':
        this.uploads.set(key, [])
        return xmlReply('InitiateMultipartUploadResult', `<UploadId>${key}</UploadId>`)
      case 'PART':
        parts?.splice(Number(url.searchParams.get('partNumber')) - 1, 1, body)
        return { status: 200, body: '' }
      case 'COMPLETE':
        this.files.set(key, Buffer.concat(parts ?? []))
        this.uploads.delete(id)
        return xmlReply('CompleteMultipartUploadResult', '<ETag>"x"</ETag>')
      case 'ABORT':
        this.uploads.delete(id)
        return { status: 204, body: '' }
    }
  }

  #read({ key, headers }: Request): Reply {
    const file = this.files.get(key)
    if (file === undefined) return errorReply({ status: 404, code: 'NoSuchKey' })
    if (headers.range === undefined || this.ignoresRange) return { status: 200, body: file }
    const start = Number(/\d+/.exec(headers.range))
    const range = `bytes ${start}-${file.length - 1}/${file.length}`
    return { status: 206, body: file.subarray(start), headers: { 'Content-Range': range } }
  }

  #list(query: URLSearchParams): Reply {
    // As S3Proxy.
    if (query.has('start-after') && query.has('continuation-token')) {
      return errorReply({ status: 400, code: 'InvalidArgument' })
    }
    const prefix = query.get('prefix') ?? ''
    const after = query.get('continuation-token') ?? query.get('start-after') ?? ''
    const names = [...this.files.keys()]
      .filter(key => key.startsWith(prefix))
      .map(key => prefix + key.slice(prefix.length).replace(/\/.*/, '/'))
    const all = [...new Set(names)].filter(name => name > after).sort()
    const page = all.slice(0, this.pageSize)
    const rows = page.map(name =>
      name.endsWith('/')
        ? `<CommonPrefixes><Prefix>${name}</Prefix></CommonPrefixes>`
        : `<Contents><Key>${name}</Key><Size>${this.files.get(name)?.length}</Size></Contents>`,
    )
    const isTruncated = page.length < all.length
    const token = isTruncated ? `<NextContinuationToken>${page.at(-1)}</NextContinuationToken>` : ''
    const content = `<IsTruncated>${isTruncated}</IsTruncated>${token}${rows.join('')}`
    return xmlReply('ListBucketResult', content)
  }
}

async function parse(incoming: IncomingMessage): Promise<Request> {
  const { headers, method = '' } = incoming
  const url = new URL(incoming.url ?? '', `http://${headers.host}`)
  const isVirtualHost = url.hostname === `${BUCKET}.localhost`
  const segments = decodeURIComponent(url.pathname).split('/')
  const key = segments.slice(isVirtualHost ? 1 : 2).join('/')
  const request = { key, url, headers, body: await buffer(incoming) }
  if (key === '') return { ...request, kind: 'LIST', key: url.searchParams.get('prefix') ?? '' }
  if (url.searchParams.has('uploads')) return { ...request, kind: 'BEGIN' }
  const inUpload = url.searchParams.has('uploadId') ? KINDS_IN_UPLOAD[method] : undefined
  return { ...request, kind: inUpload ?? (method as Kind) }
}

function xmlReply(element: string, content: string): Reply {
  return { status: 200, body: `<${element}>${content}</${element}>` }
}

/** S3's XML error. A fault without a code gives an HTML page, as a proxy or a load balancer would send. */
function errorReply({ status, code, message = '' }: Extract<Fault, { status: number }>): Reply {
  if (code === undefined) return { status, body: '<!DOCTYPE html><html><hr>Sorry</html>' }
  return { status, body: `<Error><Code>${code}</Code><Message>${message}</Message></Error>` }
}
