/** Small files in the formats of other tools, with the rules that keep their meaning. */

export interface Sample {
  readonly file: string
  readonly options?: readonly string[]
  /** pattern, status, target, then `i` for `ignoreCase` and `-q` for `dropQuery` */
  readonly rules: string
  /** what the refusals and notes say */
  readonly says?: readonly RegExp[]
}

const raw = String.raw

export const SAMPLES: Readonly<Record<string, Sample>> = {
  'ours, with states and statuses in any column': {
    file: 'Old URL,New URL,Type,Status,Hits\n/a,/b,302,active,7\n/c,/d,Permanent,disabled,1\n/e,/f,temporary,,\n/g,,410,,\n/h,/i,soon,,',
    rules: '/a 302 /b\n/e 302 /f\n/h 301 /i',
    says: [
      /disabled or ended: line 3/,
      /effect: Hits/,
      /line 5: status 410/,
      /warning: line 6: "soon".*--ignore-column Type/,
    ],
  },
  'ours, with short titles and an expression that passes for a prefix': {
    file: 'src,redirect_url,state\n/a,/b,\n/c,/d,deactivated\n/e/.*,/f,\n/.*,/g,',
    rules: '/a 301 /b\n/.* 301 /g',
    says: [/disabled or ended: line 3/, /line 4: .*begin with a dot/],
  },
  'titles that are not ours': {
    file: 'Alt;Neu;Status\n/a;/b;302',
    rules: '/a 302 /b',
    says: [/line 1: the titles "Alt", "Neu", "Status" are not understood; rename/],
  },
  'titles that are not ours, with a column that would pass for notes': {
    file: 'Alt;Neu;Status;Aktiv\n/a;/b;302;nein',
    rules: '',
    says: [/line 1: the titles/],
  },
  'a row of two rules, one of them refused': {
    file: 'Redirect 301 /blog /blog/new\nRedirect 301 /a /b\nRedirect 301 /c /d\nRedirect 301 /d/ /c/',
    rules: '/a 301 /b\n/a/* 301 /b/$1\n/c 301 /d\n/c/* 301 /d/$1',
    says: [/line 1: .*matches the rule again/, /redirect loop/],
  },
  'Apache, for one scheme of one host': {
    file: 'RewriteCond %{HTTPS} off\nRewriteRule ^(.*)$ https://%{HTTP_HOST}%{REQUEST_URI} [L,R=301]',
    options: ['--host', 'shop.example'],
    rules: 'http://shop.example/* 301 https://shop.example$0',
  },
  'netlify.toml': {
    file: `[build]
publish = "public"
[[redirects]]
from = "/a/*"
to = "/b/:splat"
status = 302
[[redirects]]
from = "/c"
to = "/de/c"
[redirects.conditions]
Language = ["de"]
[[redirects]]
from = "/s"
to = "/t/:id"
query = {id = ":id"}`,
    rules: raw`/a 302 /b/
/a/* 302 /b/$1
~^/s/?\?id=([^&]*)$ 301 /t/$1`,
    says: [/line 7: "conditions" is not supported/, /not imported: build/],
  },
  'the rewrites and exact locations of nginx': {
    file: raw`location = /a { return 301 /b; }
location = /c {
    return https://new.example$request_uri;
}
rewrite ^/d/(?<rest>\d+)$ /e/$rest? redirect;
rewrite (?i)^/f$ /g permanent;
rewrite ^/h$ /i last;
location /j { return 301 /k; }
server { rewrite ^ https://new.example permanent; }`,
    rules: raw`~^/d/(\d+)$ 302 /e/$1 -q
/f 301 /g i
/a 301 /b -q
/c 302 https://new.example$0`,
    says: [/line 7: .*not a redirect/, /line 8: .*only in the form/, /line 9: "server"/],
  },
  'ours, with flags': {
    file: 'from,to,enabled,permanent,keep query,case sensitive,order\n/a,/b,yes,no,no,no,2\n/c,/d,1,1,1,1,1\n/e,/f,0,,,,\n/g,/h,,,,,',
    rules: '/c 301 /d\n/a 302 /b i -q',
    says: [/line 5: "" in the column "enabled"/],
  },
  'ours, without titles': {
    file: '/a,/b,302,moved in May,shop.example\n/c,/d,301,TRUE\n/e,/f,301,,FALSE\n/g,/h,301,disabled\n/i/:id,/j\n/k/*,/l/*',
    rules: 'shop.example/a 302 /b\n/i/:id 301 /j',
    says: [
      /line 2: "TRUE"/,
      /line 3: "FALSE"/,
      /line 4: "disabled"/,
      /warning: line 5: :id/,
      /line 6: .*\* in the target/,
    ],
  },
  'ours, with a circle': {
    file: '/a,/b\n/c,/d\n/d,/c',
    rules: '/a 301 /b\n/c 301 /d',
    says: [/line 3: .*redirect loop/],
  },
  Shopify: { file: 'Redirect from,Redirect to\n/a,/b', rules: '/a 301 /b' },
  Wix: { file: 'Old URL,New URL\n/a,https://b.example/c', rules: '/a 301 https://b.example/c' },
  'Redirection, CSV': {
    file: raw`source,target,regex,code,type,hits,title,status
"/team","/about/",0,301,"url",12,"","active"
"^/2019/(.*)","/archive/$1",1,302,"url",40,"old","active"
"/checkout","/closed",0,301,"url",7,"","disabled"
"^/shop","/store",1,301,"url",0,"","active"
"/x/(\d+)$","/y/\1",1,301,"url",0,"","active"
"/gone","",0,410,"error",0,"","active"
"/in","/unknown",0,301,"url",0,"","active"
"/p","/q",0,301,"pass",0,"","active"
"/me","/u/[userlogin]",0,301,"url",0,"","active"`,
    rules: raw`/team 301 /about/
~^/2019/(.*) 302 /archive/$1
~^/shop(.*) 301 /store$1
~^(.*?)/x/(\d+)$ 301 $1/y/$2`,
    says: [
      /ended: line 4/,
      /line 7: status 410/,
      /line 8: the target \/unknown/,
      /line 9: "pass"/,
      /line 10: .*\[userlogin\]/,
    ],
  },
  'Redirection, CSV without titles': { file: '/a,/b,0,302', rules: '/a 302 /b' },
  'Redirection, JSON': {
    file: `{"plugin": {}, "groups": [{"id": 1, "enabled": true}, {"id": 2, "enabled": false}], "redirects": [\n${[
      ['/a', { flag_query: 'pass', flag_case: true, flag_trailing: true }, { position: 9 }],
      ['/b', { flag_query: 'exact' }],
      ['/c', { flag_query: 'ignore' }],
      ['/d?x=1', { flag_query: 'exact' }],
      ['/e?x=1&y=2', { flag_query: 'exact' }],
      ['/f', {}, { group_id: 2 }],
      ['/g', {}, { match_type: 'cookie', action_data: { name: 'a', url_from: '/h' } }],
    ]
      .map(([url, source, more]) =>
        JSON.stringify({
          url,
          match_data: { source },
          action_code: 302,
          action_type: 'url',
          action_data: { url: '/to' },
          match_type: 'url',
          group_id: 1,
          position: 0,
          enabled: true,
          ...(more as object),
        }),
      )
      .join(',\n')}]}`,
    rules: raw`~^/b\??$ 302 /to
/c 302 /to -q
/d?x=1 302 /to
~^/e\?(?=(?:.*&)?x=1(?:&|$))(?=(?:.*&)?y=2(?:&|$))[^&]*&[^&]*$ 302 /to
/a 302 /to i
/a/ 302 /to i`,
    says: [/ended: line 7, entry 6/, /line 8, entry 7: the match_type "cookie"/],
  },
  Yoast: {
    file: '"Origin","Target","Type","Format"\n"^/c/(.*)$","/d/$1","302","regex"\n"old","new","307","plain"\n"x","","451","plain"',
    rules: '/old 307 /new\n/old/ 307 /new\n~^/c/(.*)$ 302 /d/$1',
    says: [/line 4: status 451/],
  },
  'Rank Math': {
    file: 'id,source,matching,destination,type,category,status,ignore\n1,a/,exact,/b,302,,active,case\n2,c,start,/d,301,,active,\n3,.php,end,/e,301,,active,\n4,f/(.*),regex,https://g.example/$1,301,,active,\n5,h,exact,/i,301,,inactive,\n6,,start,/j,301,,active,',
    rules: raw`/a 302 /b i
/a/ 302 /b i
/c* 301 /d
~\.php/?$ 301 /e
~^/f/(.*?)/?$ 301 https://g.example/$1`,
  },
  'Safe Redirect Manager': {
    file: 'redirect_from,redirect_to,status_code,enable_regex,post_status\n/a/*,/b/*,301,,publish\n/c,/d?x=1,,,publish\n/e,/f,301,,draft',
    rules: '/a 301 /b/ i\n/a/* 301 /b/$1 i\n/c 302 /d?x=1 i -q\n/c/ 302 /d?x=1 i -q',
  },
  Drupal: {
    file: 'source,destination,language,status_code\na,<front>,und,302\nb,internal:/c,de,301',
    rules: '/a 302 / i\n/a/ 302 / i',
    says: [/line 3: "de" in the column "language"/],
  },
  Wagtail: {
    file: 'From,To,Type,Site\n/a,/a/,temporary,\n/b,/c,permanent,shop.example [default]\n/d,/e,permanent,My shop',
    rules: 'shop.example/b 301 /c -q\nshop.example/b/ 301 /c -q\n/a 302 /a/ -q',
    says: [/line 4: "My shop"/],
  },
  TYPO3: {
    file: raw`uid,source_host,source_path,is_regexp,keep_query_parameters,target,target_statuscode,disabled,starttime,endtime
1,*,#^/n/(\d+)#i,1,1,/news/$1,301,0,0,0
2,shop.example,/a,0,0,/b,307,0,0,0
3,*,/c,0,0,t3://page?uid=7,307,0,0,0
4,*,/d,0,0,/e,307,0,0,1000
5,*,/f,0,0,/g,307,0,9000000000,0`,
    rules: raw`shop.example/a 307 /b -q
shop.example/a/ 307 /b -q
~^/n/(\d+) 301 /news/$1 i`,
    says: [/line 4: only TYPO3/, /ended: line 5/, /line 6: .*"starttime"/],
  },
  Retour: {
    file: 'Legacy URL Pattern,Redirect To,Match Type,HTTP Status,Site ID,Legacy URL Match Type,Hits,Priority\n^/c/(.*),/d/$1,regexmatch,301,1,pathonly,0,1\n/a,/b,exactmatch,302,1,pathonly,3,5',
    rules: '/a 302 /b i -q\n/c/* 301 /d/$1 i',
  },
  'Ghost, JSON': {
    file: '[{"from": "^/a/", "to": "/b/"}, {"from": "/^/c/(.*)$/i", "to": "/d/$1", "permanent": true}]',
    rules: '/a 302 /b/\n/a/ 302 /b/\n/c/* 301 /d/$1 i',
  },
  'Ghost, YAML': {
    file: '301:\n  ^/a$: /b/\n  /c/: https://d.example/e/\n302:\n  ^/f$: /g',
    rules: '/f 302 /g\n/a 301 /b/\n~^(.*?)/c/?$ 301 https://d.example/$1/e/',
  },
  Magento: {
    file: 'entity_type,request_path,target_path,redirect_type,store_id\ncustom,a.html,b.html,302,1\nproduct,c.html,catalog/product/view/id/1,0,1',
    rules: '/a.html 302 /b.html i\n/a.html/ 302 /b.html i',
    says: [/line 3: .*not a redirect/],
  },
  BigCommerce: {
    file: 'Domain,Old Path,Manual URL/Path,Dynamic Target Type,Dynamic Target ID\nshop.example,/a,/b,,\nshop.example,/c,,Product,7',
    rules: 'shop.example/a 301 /b',
    says: [/line 3: only BigCommerce/],
  },
  Netlify: {
    file: '# moved\n/a /b\n/a/ /other\n/n/* /blog/:splat 302!\n/p/:year/:slug /posts/:slug?y=:year\n/s id=:id /item/:id\n/ /anz 302 Country=au,nz\n/app/* /index.html 200\n/x /y/:z # note',
    rules: raw`/a 301 /b
/a/ 301 /b
/n 302 /blog/
/n/* 302 /blog/$1
~^/p/([^/]+)/([^/]+)/?$ 301 /posts/$2?y=$1 -q
~^/s/?\?id=([^&]*)$ 301 /item/$1`,
    says: [
      /same source: line 3/,
      /line 7: the condition "Country/,
      /line 8: status 200/,
      /line 9: .*:z in the target/,
    ],
  },
  'Cloudflare Pages': {
    file: '/a /b\n/n/* /blog/:splat 301',
    options: ['--format', 'cloudflare-pages'],
    rules: '/a 302 /b\n/n/* 301 /blog/$1',
  },
  Vercel: {
    file: JSON.stringify({
      cleanUrls: true,
      redirects: [
        { source: '/a', destination: '/b' },
        { source: '/d/:path*', destination: '/e/:path*', permanent: false },
        { source: '/p/:id(\\d+)', destination: '/q/:id', statusCode: 301 },
        {
          source: '/(.*)',
          destination: 'https://b.example/$1',
          has: [{ type: 'host', value: 'a.example' }],
        },
        { source: '/f', destination: '/g', has: [{ type: 'cookie', key: 'a' }] },
      ],
    }),
    rules: raw`/a 308 /b
/d 307 /e
~^/d/(.*[^/])$ 307 /e/$1
~^/p/(\d+)$ 301 /q/$1
a.example/* 308 https://b.example/$1`,
    says: [/not imported: cleanUrls/, /entry 5: .*"has"/],
  },
  'Vercel, CSV': { file: 'source,destination,caseSensitive\n/a,/b,', rules: '/a 307 /b i -q' },
  Firebase: {
    file: JSON.stringify({
      hosting: {
        redirects: [
          { source: '/foo{,/**}', destination: '/bar', type: 302 },
          { source: '/u/:id/p', destination: '/v/:id' },
          { regex: '/b/(?P<post>.+)', destination: '/c/:post' },
          { source: '!/x', destination: '/y' },
        ],
      },
    }),
    rules: '~^/foo(?:|/.*)/?$ 302 /bar\n~^/u/([^/]+)/p/?$ 301 /v/$1\n~^/b/(.+)$ 301 /c/$1',
    says: [/entry 4: ! in/],
  },
  Webflow: {
    file: 'fromUrl,toUrl\n/old%-page,/new-page\n/blog/(.*),/posts/%1',
    rules: '/old-page 301 /new-page\n/blog/* 301 /posts/$1',
  },
  Squarespace: {
    file: '/a -> /b 302\n/blog/[name] -> /posts/[name] 301',
    rules: '/a 302 /b\n~^/blog/(.+)$ 301 /posts/$1',
  },
  HubSpot: {
    file: 'original url,redirect to,redirect type,redirect style,priority,match query strings,ignore trailing slash,ignore protocol,disable if page exists,note\nhttp://shop.example/a?x=1,/b,STANDARD,302,2,FALSE,FALSE,TRUE,FALSE,\n/p/:id/*rest,/q/{id}/{rest},PATTERN,301,1,,,,FALSE,\n/c,/d,STANDARD,301,3,,,,TRUE,',
    rules: '~^/p/([^/]+)/(.*)$ 301 /q/$1/$2\nshop.example/a 302 /b',
    says: [/line 4: .*--ignore-column 'disable if page exists'/],
  },
  'Cloudflare, Bulk Redirects': {
    file: 'shop.example/a,https://b.example/a,,FALSE,FALSE,TRUE,TRUE\nshop.example/a/b,https://b.example/,302,TRUE,FALSE\nshop.example/c,https://b.example/,,FALSE,TRUE,,',
    rules:
      'shop.example/a/b 302 https://b.example/\nshop.example/a 301 https://b.example/a -q\nshop.example/a/* 301 https://b.example/a/$1 -q',
    says: [/line 3: "TRUE" .* include_subdomains/],
  },
  Akamai: {
    file: '# Policy: shop,,,\nruleName,matchURL,host,path,disabled,result.useIncomingQueryString,result.redirectURL,result.statusCode\nr1,,shop.example,/a /b/*,,1,/c,302\nr2,,,:/D,,,/e,301\nr3,,,/f,1,,/g,301\nr4,,,!/h,,,/i,301',
    rules: 'shop.example/a 302 /c i\nshop.example/b/* 302 /c i\n/D 301 /e -q',
    says: [/ended: line 5/, /line 6: .*negation/],
  },
  'Apache, mod_alias': {
    file: raw`Options -Indexes
Redirect /a /b
RedirectPermanent "/c d/" https://e.example/
redirect seeother /f \
  /g?x=1
RedirectMatch 301 ^/p/(\d+)\.html$ /q/$1
Redirect gone /h
<If "%{HTTP_HOST} == 'x'">
Redirect /i /j
</If>`,
    rules: raw`/a 302 /b
/a/* 302 /b/$1
/c%20d/* 301 https://e.example/$1
/f 303 /g?x=1 -q
/f/* 303 /g?x=1/$1 -q
~^/p/(\d+)\.html$ 301 /q/$1`,
    says: [/not redirects: options/, /line 7: status 410/, /line 9: this redirect is inside <if/],
  },
  'Apache, mod_rewrite': {
    file: raw`Redirect 301 /z/ /y/
<IfModule mod_rewrite.c>
RewriteEngine On
RewriteRule ^a/?$ /b? [R=301,L,NC]
RewriteCond %{HTTP_HOST} ^(www\.)?old\.example$ [NC]
RewriteRule (.*) https://new.example/$1 [R,L]
RewriteCond %{QUERY_STRING} ^id=(\d+)$
RewriteRule ^p\.php$ /p/%1 [R=301,L,QSD]
RewriteCond %{HTTP_USER_AGENT} bot
RewriteRule ^c$ /d [R,L]
RewriteRule ^e$ https://%{HTTP_HOST}/f [R,L]
RewriteRule . /index.php [L]
</IfModule>`,
    rules: raw`/a 301 /b i -q
/a/ 301 /b i -q
old.example/* 302 https://new.example/$1
www.old.example/* 302 https://new.example/$1
~^/p\.php\?id=(\d+)$ 301 /p/$1 -q
/z/* 301 /y/$1`,
    says: [
      /line 10: .*HTTP_USER_AGENT.* line 9/,
      /line 11: %\{HTTP_HOST\} .*add --host/,
      /line 12: .*not a redirect/,
    ],
  },
  'an nginx map': {
    file: 'map $request_uri $to {\n default "";\n "~(?i)^/(a)/(?P<n>\\d{2})" /$n$is_args$args;\n /b /c\n /d /e;\n /h /$lang;\n /f /g\n}',
    rules: '/f 301 /g i\n~*^/(a)/(\\d{2}) 301 /$2',
    says: [/line 5: .*semicolon/, /line 6: .*\$lang/],
  },
  'an nginx map with its return': {
    file: 'map $uri $to {\n /a /b;\n}\nserver {\n if ($to) { return 302 https://c.example$to; }\n rewrite ^/d /e permanent;\n}',
    rules: '/a 302 https://c.example/b i -q',
    says: [/outside the map: line 6/],
  },
  'an nginx map whose capture has the query': {
    file: 'map $request_uri $to {\n ~^/a/(.*) /b/$1;\n ~^/c /d;\n}\nif ($to) { return 301 $to; }',
    rules: '~^/a/(.*) 301 /b/$1\n~^/c 301 /d -q',
  },
}
