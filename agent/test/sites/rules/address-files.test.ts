// tier: rest

/** Each publisher's format, with addresses for documentation. */
import t from 'tap'
import type { TargetList } from '../../../src/sites/changes/cli/address-files/meaning.ts'
import {
  type ListOptions,
  readAddresses,
} from '../../../src/sites/changes/cli/address-files/read.ts'
import { parseAddressNotation } from '../../../src/sites/changes/cli/address-files/spellings.ts'
import { contains, parseNetwork } from '../../../src/sites/model/network.ts'
import { run } from '../../cli/harness.ts'

const NET = '192.0.2.0/24'
const ONE = '198.51.100.7'
const SIX = '2001:db8::/32'
const json = JSON.stringify

/** The ids, and `!` with the message for each refusal. */
async function read(
  text: string,
  options?: ListOptions,
  list: TargetList = 'deny',
): Promise<string> {
  const file = await readAddresses(text, list, options).catch((error: Error) => error)
  if (file instanceof Error) return `! ${file.message}`
  return file.entries.map(({ id, fault, place }) => (fault ? `! ${place}: ${fault}` : id)).join(' ')
}

const AWS = json({
  syncToken: '1',
  createDate: '2026-01-05-10-00-00',
  prefixes: [{ ip_prefix: NET, region: 'eu-west-1', service: 'EC2', network_border_group: 'x' }],
  ipv6_prefixes: [{ ipv6_prefix: SIX, region: 'GLOBAL', service: 'CLOUDFRONT' }],
})
const AZURE = json({
  changeNumber: 3,
  cloud: 'Public',
  values: [NET, SIX].map((prefix, at) => ({
    name: `Tag${at}`,
    id: `Tag${at}`,
    properties: {
      regionId: 0,
      platform: 'Azure',
      systemService: '',
      addressPrefixes: [prefix],
      networkFeatures: ['API'],
    },
  })),
})
const GITHUB = json({
  verifiable_password_authentication: false,
  ssh_key_fingerprints: { SHA256_RSA: 'abc' },
  ssh_keys: ['ssh-ed25519 AAAA'],
  hooks: [NET],
  actions: [SIX],
  domains: { website: ['*.example.com'] },
})
const REGISTRY = `2.3|ripencc|1|4|19830705|20260105|+0100
ripencc|*|ipv4|*|2|summary
ripencc|NL|asn|64500|1|19930901|allocated|a
ripencc|NL|ipv4|192.0.2.0|192|20100625|allocated|a
ripencc||ipv4|203.0.113.0|256||available|
ripencc|DE|ipv6|2001:db8::|32|19990826|assigned|b`
const IPSUM = `# IPsum Threat Intelligence Feed\n#\n# IP\tnumber of (black)lists\n#\n192.0.0.0\t8\n${ONE}\t2\n`

t.test('published formats', async t => {
  for (const [name, text, ids] of [
    [
      'Apache, with a part of an address',
      `Order Allow,Deny\nAllow from all\nDeny from 192.0.2.`,
      [NET],
    ],
    [
      'Apache 2.4',
      `<RequireAll>\nRequire all granted\nRequire not ip 192.0.2\n</RequireAll>`,
      [NET],
    ],
    ['iptables', `-A INPUT -s ${NET} -j DROP\niptables -I INPUT 1 -s ${ONE} -j REJECT`, [NET, ONE]],
    ['geo', `geo $bad {\n  default 0;\n  ${NET} 1;\n  ${ONE} 1; # scan\n}`, [NET, ONE]],
    ['AWS WAF', json({ IPSet: { ARN: 'a', Addresses: [NET] }, LockToken: 'x' }), [NET]],
    ['CloudFront', json({ CLOUDFRONT_GLOBAL_IP_LIST: [NET] }), [NET]],
    ['states without titles', `${NET},\n${ONE},whitelisted\n${SIX},removed`, [NET]],
    ['ends in seconds', `ip,expires\n${NET},9999999999\n${ONE},1000000000`, [NET]],
    ['Spamhaus', `; DROP\n${NET} ; SBL1\n${SIX} ; SBL2\n; EOF`, [NET, SIX]],
    [
      'Spamhaus JSON',
      `{"cidr":"${NET}","sblid":"SBL1","rir":"arin"}\n{"type":"metadata","records":1}\n`,
      [NET],
    ],
    [
      'FireHOL',
      `#\n# Source URL : http://x.example/\n# ipv4 hash:net ipset\n#\n${NET}\n${ONE}\n`,
      [NET, ONE],
    ],
    [
      'DShield',
      '#  (1) start of netblock\n192.000.002.000\t192.000.002.255\t24\t29\tA, B\tNO\ta@b.example',
      [NET],
    ],
    [
      'older DShield',
      'Start\tEnd\tNetblock\tAttacks\tName\tCountry\temail\n192.0.2.0\t192.0.2.255\t24\t9\tX\tUS\t-',
      [NET],
    ],
    [
      'Emerging Threats',
      `alert ip [${NET},${ONE}] any -> $HOME_NET any (msg:"ET DROP"; sid:1;)`,
      [NET, ONE],
    ],
    [
      'Feodo',
      `# x #\n"first_seen_utc","dst_ip","dst_port","c2_status","last_online","malware"\n"2026-01-05 10:00:00","${ONE}","443","offline","","X"\n# END 1`,
      [ONE],
    ],
    [
      'Feodo JSON',
      json([
        {
          ip_address: ONE,
          port: 443,
          status: 'offline',
          hostname: null,
          as_number: 1,
          as_name: 'A',
          malware: 'X',
        },
      ]),
      [ONE],
    ],
    ['SSLBL', `# Firstseen,DstIP,DstPort\n2026-01-05 10:00:00,${ONE},443\n`, [ONE]],
    [
      'ThreatFox',
      `# "ioc_id","ioc_value","ioc_type"\n"1", "${ONE}:4444", "ip:port"\n"2", "http://x.example/", "url"`,
      [ONE],
    ],
    [
      'AbuseIPDB',
      json({
        meta: { generatedAt: 'x' },
        data: [
          { ipAddress: ONE, countryCode: 'US', abuseConfidenceScore: 100, lastReportedAt: 'x' },
        ],
      }),
      [ONE],
    ],
    ['IPsum', IPSUM, ['192.0.0.0', ONE]],
    [
      'IPsum without comments',
      `${ONE}\t9\n192.0.0.0\t8\n192.0.2.1\t1`,
      [ONE, '192.0.0.0', '192.0.2.1'],
    ],
    [
      'Tor',
      `ExitNode 0011BD\nPublished 2026-01-05 10:00:00\nLastStatus 2026-01-05 11:00:00\nExitAddress ${ONE} 2026-01-05 11:00:00`,
      [ONE],
    ],
    [
      'P2P',
      'Some: name, Inc:192.0.2.0-192.0.2.255\nIP range:198.51.100.7-198.51.100.7',
      [NET, ONE],
    ],
    [
      'ipfilter.dat',
      '192.000.002.000 - 192.000.002.255 , 000 , x\n203.000.113.000 - 203.000.113.255 , 200 , y',
      [NET],
    ],
    [
      'ipset',
      `create bad hash:net family inet hashsize 1024\nadd bad ${NET}\nadd bad ${ONE} timeout 60 comment "a b"`,
      [NET, ONE],
    ],
    [
      'nginx',
      `deny 192.0.2.7/24; deny ${ONE}; # scan\n\tdeny\t${SIX};\nallow all;`,
      [NET, ONE, SIX],
    ],
    ['Apache', `Deny from ${NET} ${ONE}\nRequire not ip ${SIX}`, [NET, ONE, SIX]],
    ['a registry', REGISTRY, ['192.0.2.0/25', '192.0.2.128/26', SIX]],
    ['AWS', AWS, [NET, SIX]],
    [
      'Google',
      json({
        creationTime: 'x',
        prefixes: [
          { ipv4Prefix: NET, service: 'Google Cloud', scope: 'us-east1' },
          { ipv6Prefix: SIX },
        ],
      }),
      [NET, SIX],
    ],
    ['Azure', AZURE, [NET, SIX]],
    [
      'Oracle',
      json({
        last_updated_timestamp: 'x',
        regions: [{ region: 'r', cidrs: [{ cidr: NET, tags: ['OCI'] }] }],
      }),
      [NET],
    ],
    [
      'a geofeed',
      `${NET},NO,NO-03,Oslo,0150\n${SIX},SG,,,\n${ONE},US,US-NY,New York,10011`,
      [NET, SIX, ONE],
    ],
    ['GitHub', GITHUB, [NET, SIX]],
    [
      'Cloudflare',
      json({
        result: { ipv4_cidrs: [NET], ipv6_cidrs: [SIX], etag: 'e' },
        success: true,
        errors: [],
        messages: [],
      }),
      [NET, SIX],
    ],
    ['Fastly', json({ addresses: [NET], ipv6_addresses: [SIX] }), [NET, SIX]],
    ['an array', json([NET, ONE]), [NET, ONE]],
    ['lists by action', json({ allow: [ONE], deny: [NET] }), [NET]],
    ['several on a line', `${NET}, ${ONE}, ${SIX}`, [NET, ONE, SIX]],
    ['words behind an address', `${NET},deny\n${ONE},allow\n${SIX},x,disabled`, [NET]],
  ] as const)
    t.equal(await read(text), ids.join(' '), name)
})

t.test('spellings of one network', async t => {
  for (const text of [
    ...[
      '/255.255.255.0',
      ' 255.255.255.0',
      ',255.255.255.0',
      ' mask 255.255.255.0',
      ' /24',
      ',/24',
    ].map(end => `192.0.2.0${end}`),
    ...['-192.0.2.255', ' - 192.0.2.255 scan', ' – 192.0.2.255', '-255'].map(
      end => `192.0.2.0${end}`,
    ),
    '192.0.2.*',
    ...['ip,prefix', 'IP Address,CIDR', 'network,mask', 'address,Prefix Length', '# ip,prefix'].map(
      titles => `${titles}\n192.0.2.0,24`,
    ),
    'Our list\n\nsubnet;netmask;comment\n192.0.2.0;255.255.255.0;x\n;;',
    'ip,prefix\n192.0.2.0,24.0',
    'prefix\tip\n24\t192.0.2.0',
    'ip prefix\n192.0.2.0  24',
    'start_ip,end_ip,country\n192.0.2.0,192.0.2.255,NL',
    `ip,enabled\n${NET},TRUE\n${ONE},false`,
    `ip,status\n${NET},active\n${ONE},disabled`,
    `ip,expires\n${NET},2999-01-31\n${ONE},2020-01-31 10:00`,
    json([{ ip: '192.0.2.0', prefix: 24 }]),
  ])
    t.equal(await read(text), NET, text)
})

t.test('what is not understood is named', async t => {
  for (const [text, message] of [
    [`ip,expires\n${ONE},0`, /"never" or "0s"/],
    [`-A INPUT -s ${ONE} -p tcp --dport 22 -j DROP`, /only -s and -j/],
    ['192.0.2.0,24', /line 1: "24" .* prefix length or a count/],
    ['192.0.2.0\t24\n198.51.100.0\t24', /prefix length or a count/],
    ['ip,prefix\n192.0.2.0,#N/A', /"192.0.2.0\/#N\/A": must be/],
    ['192.0.2.0 24 scan', /prefix length or a count/],
    ['192.0.2.0,192.0.2.9,NL', /start,end/],
    ['192.0.2.0 0.0.0.255', /one address, network or range/],
    ['192.0.2.0/255.0.255.0', /not a netmask/],
    ['192.0.2.9-192.0.2.1', /ends before/],
    ['192.0.2.7/24', /beyond its prefix/],
    ['010.0.0.1', /"010.0.0.1": must be an address/],
    [`${ONE} 0;`, /entry is disabled/],
    ['0.0.0.0 ads.example', /hosts file/],
    [`allow ${ONE};\ndeny 198.51.100.0/24;`, /exception/],
    [`add bad ${ONE} nomatch`, /"nomatch"/],
    [`ip,ttl\n${ONE},60`, /not understood: "ttl"/],
    [`ip,action\n${ONE},maybe`, /"maybe" in the column "action"/],
    [`ip,network\n${ONE},${NET}`, /"ip" and "network"/],
    [`ip,expires\n${ONE},01/02/2030`, /"01\/02\/2030" in the column "expires"/],
    [json([{ ip: ONE, negated: true }]), /"negated"/],
    [json({ addresses: [NET], exceptions: [ONE] }), /"exceptions"/],
    [json({ hosts: [{ at: ONE }] }), /"hosts"/],
    [`{"cidr":"${NET}"}\n{"cidr":"198.`, /line 2 is not valid JSON/],
    ['<!DOCTYPE html>', /download failed/],
  ] as const)
    t.match(await read(text), new RegExp(`^! .*${message.source}`), text)
  const noted = `ip,Path\n${ONE},/login`
  t.equal(await read(noted), ONE)
  t.match((await readAddresses(noted, 'deny')).warnings, [/ignored: "Path"/])
  t.strictSame((await readAddresses(noted, 'deny', { ignoreColumn: ['path'] })).warnings, [])
})

t.test('a column whose values cannot decide anything is ignored with a warning', async t => {
  for (const [text, id] of [
    [`cidr,size\n${NET},256`, NET],
    ['ip,prefix,size\n192.0.2.0,24,256', NET],
    [`ip,size\n${ONE},large`, ONE],
    [`ip,size\n${ONE},5121`, ONE],
    [`ip,network\n${ONE},office`, ONE],
    [`network,ip\nAS64500 Example,${ONE}`, ONE],
    [`ip,network\n${ONE},198.51.100.0/24`, ONE],
    [`ip,expires_note\n${ONE},review in 2030`, ONE],
    [`ip,until\n${ONE},further notice`, ONE],
    [`ip,length\n${ONE},long`, ONE],
    [`ip,excluded_by\n${ONE},ann`, ONE],
    [`ip,language\n${ONE},de`, ONE],
  ] as const) {
    const { entries, warnings } = await readAddresses(text, 'deny')
    t.equal(await read(text), id, text)
    t.match([...warnings, entries[0]?.warning].join(), 'ignored', text)
  }
  for (const text of [
    'ip,size\n192.0.2.0,256',
    `ip,network\n192.0.2.0,${NET}`,
    `ip,network\nunknown,${NET}`,
    `ip,expires_note\n${ONE},3 March 2030`,
    `ip,expires\n${ONE},tomorrow`,
    `ip,until\n${ONE},31.01.2030`,
  ])
    t.match(await read(text), /^! /, text)
})

t.test('--where reads a number, or names its line', async t => {
  const table = (scores: string[]) =>
    ['ip;score', ...scores.map((score, at) => `192.0.2.${at};${score}`)].join('\n')
  for (const [scores, where, expected] of [
    [['1,250.5', '2.4', '2.5', '1e3', '+3', '-4'], ['score>=2.5'], '.0 .2 .3 .4'],
    [['2,4', '2,5', '1.250,5', '1.250', '0,125'], ['score>=2.5'], '.1 .2 .3'],
    [['1 250', '1\u00a0250,5', "1'250.5", '1,000,000'], ['score>=1000'], '.0 .1 .2 .3'],
    [['1.250', '3'], ['score<=2'], '.0'],
    [['1,250', '2.5'], ['score>=2.5'], '.0 .1'],
    [['3,250', '2'], ['score>=2.5'], '.0'],
    [['1,250', '3'], ['score>=2.5'], /^! line 2: score "1,250" may mean 1250 or 1.25;.* .1$/],
    [['3', 'n/a'], ['score>=2.5'], /^.0 ! line 3: score "n\/a" is not a number/],
    [['3', '0x10'], ['score<=2.5'], /^! line 3: score "0x10" is not a number/],
    [['3', ''], ['score>=2.5'], /^.0 ! line 3: score is empty/],
    [['3', 'n/a'], ['score>=2.5', 'score!=n/a'], '.0'],
    [['5.0', '05', '50'], ['score=5'], '.0 .1'],
    [['5,0', '50'], ['score!=5'], '.1'],
  ] as const) {
    const seen = (await read(table([...scores]), { where })).replaceAll('192.0.2', '')
    if (typeof expected === 'string') t.equal(seen, expected, scores.join(' '))
    else t.match(seen, expected)
  }
  t.equal(await read(`[{"ip":"${ONE}","ip":"${NET}"}]`), '! 0.ip: is given twice')
})

t.test('--where', async t => {
  for (const [text, condition, id] of [
    [AWS, 'service=cloudfront,S3', SIX],
    [AZURE, 'name=Tag1', SIX],
    [GITHUB, 'service=hooks', NET],
    [REGISTRY, 'country!=NL', SIX],
    [IPSUM, 'score>=3', '192.0.0.0'],
  ] as const)
    t.equal(await read(text, { where: [condition] }), id, condition)
  t.match(
    await read(AWS, { where: ['servce=EC2'] }),
    /"servce", but the file's columns are .*"service"/,
  )
  t.match((await readAddresses(AWS, 'allow')).notes, [/"EC2", "CLOUDFRONT"; --where service=/])
  t.equal(await read(`set_real_ip_from ${NET};\nreal_ip_header X;\ndeny all;`, {}, 'allow'), NET)
})

t.test('an allow list for everyone needs a flag in strict mode', async t => {
  const check = (stdin: string, ...flags: string[]) =>
    run(['allow', 'import', '-', '--check', '--strict', ...flags], { stdin })
  t.match(await check('0.0.0.0/1\n128.0.0.0/1'), {
    code: 1,
    stderr: /100 % of all IPv4.*--everyone/s,
  })
  t.match(await check('::/1', '--no-strict'), { code: 0, stderr: /warning: .*100 % of all IPv6/ })
  t.match(await check('::/1'), { code: 1, stderr: /100 % of all IPv6/ })
  t.match(await check('0.0.0.0/1\n128.0.0.0/1', '--everyone'), { code: 0 })
  t.match(await check('0.0.0.0/2\n0.0.0.0/3\n32.0.0.0/3\nfc00::/7\n8000::/1'), { code: 0 })
})

t.test('notes become reasons', async t => {
  const { entries } = await readAddresses(`${NET} ; SBL1\ndeny ${ONE}; # scan\n${SIX} # 24`, 'deny')
  t.strictSame(
    entries.map(({ rule }) => rule),
    [{ reason: 'SBL1' }, { reason: 'scan' }, { reason: '24' }],
  )
})

t.test('the decisions of CrowdSec', async t => {
  const ban = {
    value: '192.0.2.7/24',
    scope: 'Range',
    type: 'ban',
    duration: '3h59m1.5s',
    scenario: 'ssh',
    simulated: true,
  }
  const decisions = [
    ban,
    { ...ban, scope: 'Country', value: 'FR' },
    { ...ban, type: 'mfa' },
    { ...ban, duration: '-1s' },
  ]
  const csv = decisions.map(
    one => `7,cscli,${one.scope}:${one.value},ssh,${one.type},,,1,${one.duration},true,3`,
  )
  for (const [text, isAllDecisions] of [
    [json([{ decisions, source: { ip: ONE }, capacity: 5 }]), true],
    [json({ new: decisions, deleted: [{ ...ban, value: ONE }] }), false],
    [
      [
        'id,source,ip,reason,action,country,as,events_count,expiration,simulated,alert_id',
        ...csv,
      ].join('\n'),
      true,
    ],
  ] as const) {
    const file = await readAddresses(text, 'deny')
    t.equal(file.entries.length, 1)
    const entries = [{ id: NET, rule: { reason: 'ssh', dryRun: true, expires: /Z$/ } }]
    t.match(file, { entries, notes: [/^skipped 3/], isAllDecisions })
  }
})

t.test('a range becomes exactly its addresses', async t => {
  const address = (at: number) => `192.0.${at >> 8}.${at & 255}`
  const wrong: string[] = []
  for (let first = 240; first < 272; first++) {
    for (let last = first; last < 272; last++) {
      const networks = parseAddressNotation(`${address(first)}-${address(last)}`, false)
      for (let at = 236; at < 276; at++) {
        const count = networks.filter(one => contains(one, parseNetwork(address(at)))).length
        if (count !== Number(at >= first && at <= last)) wrong.push(`${first}-${last}: ${at}`)
      }
    }
  }
  t.strictSame(wrong, [])
  t.equal(await read('2001:db8::-2001:db8::1:1'), '2001:db8::/112 2001:db8::1:0/127')
})
