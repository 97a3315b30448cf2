// SPDX-License-Identifier: MIT
// The recent warnings of the nodes, as sentences.

import {nodeAddress} from './cluster.js';
import {below, make, moment, none, section, table} from './elements.js';
import {logSentences} from './messages.js';

/** Log fields that are appended to the first sentence. */
const warningPhrases = {
  endpoint_id: 'for the endpoint', node_id: 'for the node', name: 'for', user: 'for', host: 'for', port: 'on the port', addr: 'at', peer: 'from',
  agent: 'through the agent at', path: 'in', key: 'for', section: 'for',
};

/** Log fields that get a sentence of their own. */
const warningDetails = {
  error: (text) => text, cause: (text) => text, hint: (text) => text, set: (text) => `Set ${text}`, status: (text) => `The status was ${text}`,
  version: (text) => `The version is ${text}`, times: (text) => `It happened ${text} times`, omitted: (text) => `${text} similar lines were omitted`,
  retry_in: (text) => `The next retry is in ${text}`, next_try_seconds: (text) => `The next retry is in ${text} seconds`,
  hours: (text) => `It has ${text} hours left`, milliseconds: (text) => `It lasted ${text} ms`, cut: () => 'The line was truncated',
  limit_bytes: (text) => `The limit is ${text} bytes`, got: (text) => `The value was ${text}`, expected: (text) => `Expected ${text}`,
};

/** A sentence for any other log field. A field with a plural name holds a count. */
function describe(name, text) {
  const words = name.replace(/_id$/, '').replace(/^addr$/, 'address').replaceAll('_', ' ');
  return /[^s]s$/.test(name) && /^[\d,]+$/.test(text) ? `It concerns ${text} ${words}` : `The ${words} is ${text}`;
}

/** Turns a text into a sentence. A leading key such as proxy.auth is not capitalized. */
const sentence = (text) => text.replace(/^[a-z]+(?=[ ,']|$)/, (word) => word[0].toUpperCase() + word.slice(1)).replace(/[^.!?]$/, '$&.');

function sentences({msg, ts: _ts, level: _level, subsystem: _subsystem, request_id: _id, description, ...fields}) {
  const take = (name) => {
    const value = fields[name];
    delete fields[name];
    if (value === undefined) return '?';
    if (typeof value === 'number' && name !== 'port') return value.toLocaleString('en');
    return typeof value === 'object' ? Object.values(value).flat().join(', ') : String(value);
  };
  const known = (table, name) => Object.hasOwn(table, name);
  // A newer peer can log a message that this node's catalogue lacks.
  const what = (logSentences.get(msg) ?? description ?? msg).replace(/\.$/, '').replace(/\{(\w+)\}/g, (_, name) => take(name));
  // A phrase would be misread after a second clause, so such a sentence gets its fields as sentences of their own.
  const phrases = Object.keys(warningPhrases).filter((name) => name in fields && !/[,:] /.test(what)).map((name) => `${warningPhrases[name]} ${take(name)}`);
  const details = Object.keys(fields).map((name) => known(warningDetails, name) ? warningDetails[name](take(name)) : describe(name, take(name)));
  return [[what, ...phrases].join(' '), ...details].filter(Boolean).map(sentence);
}

/** The newest warnings. Warnings that differ only in their request are merged. */
export function warningList({overviews}) {
  // Skip the log lines about problems, which have their own list.
  const all = overviews.flatMap(({id, warnings}) => warnings.filter((line) => line.subsystem !== 'problems').map((line) => ({line, node: id})));
  const groups = Map.groupBy(all.sort((a, b) => a.line.ts < b.line.ts ? 1 : -1), ({line, node}) =>
    JSON.stringify({...line, node, ts: '', request_id: '', agent: '', peer: line.peer?.replace(/:\d+$/, '')}));
  const rows = [...groups].slice(0, 20).map(([key, [newest, ...others]]) => ({...newest, key, times: others.length + 1}));

  const text = ({line, times}) => {
    const [what, ...more] = sentences(line);
    if (times > 1) more.push(`It was logged ${times} times.`);
    return [line.level === 'error' && make('strong', {className: 'bad'}, 'Error: '), what, ' ', make('span', {className: 'dim'}, more.join(' '))];
  };
  const columns = [
    {title: 'Time', className: 'time', cell: ({line}) => moment(line.ts)},
    {title: 'Node', className: 'time wide', cell: ({node}) => [node, below(nodeAddress(node))]},
    {title: 'Warning', className: 'fill', cell: text},
  ];
  const older = groups.size > rows.length && make('small', {}, 'The logs of the nodes have older ones');
  return section('Recent warnings', rows.length ? table(columns, rows, (row) => row.key) : none('None.'), older);
}
