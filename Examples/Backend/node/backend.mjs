// SPDX-License-Identifier: MIT
// A vendor's backend with fetch and node-postgres. See docs/use-cases/connect-your-backend.md.

import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import pg from "pg";

const { ADMIN_URL, ADMIN_TOKEN, PROXY_URL, PROXY_TOKEN, FORWARD_PASSWORD } = process.env;
const FORWARD_ADDR = process.env.FORWARD_ADDR ?? "127.0.0.1:1080";

async function put(url, headers) {
  const response = await fetch(url, { method: "PUT", headers, signal: AbortSignal.timeout(30_000) });
  if (!response.ok) throw new Error(`${response.status} ${(await response.text()).trim()}`);
  return response.json();
}

// Creates the tenant, and returns the token for its agents. Fails if the id is taken.
async function add(customer) {
  const headers = { Authorization: `Bearer ${ADMIN_TOKEN}`, "If-None-Match": "*" };
  return (await put(`${ADMIN_URL}/tenants/${encodeURIComponent(customer)}`, headers)).token;
}

async function call(customer) {
  const response = await fetch(`${PROXY_URL}/orders/1`, {
    headers: { "X-Piko-Authorization": `Bearer ${PROXY_TOKEN}`, "X-Piko-Endpoint": `${customer}-api` },
    redirect: "manual", // the token is valid for all customers
    signal: AbortSignal.timeout(30_000),
  });
  return `${response.status} ${(await response.text()).trim()}`;
}

async function createPool(customer) {
  const { port } = await put(`http://${FORWARD_ADDR}/ports/${encodeURIComponent(customer)}/db.corp:5432`, {
    Authorization: `Basic ${btoa(`:${FORWARD_PASSWORD}`)}`,
  });
  const pool = new pg.Pool({
    host: "127.0.0.1", // a name such as localhost would replace servername
    port,
    ssl: { servername: "db.corp", ca: await readFile(`customers/${customer}/ca.pem`) },
    database: "orders",
    user: "vendor",
    password: (await readFile(`customers/${customer}/password`, "utf8")).trim(),
    max: 4,
    connectionTimeoutMillis: 15_000,
    allowExitOnIdle: true,
  });
  // Without a listener, one customer's lost idle connection would end the process.
  return pool.on("error", (error) => console.error(`${customer}: ${error.message}`));
}

const pools = new Map(); // one for each customer

async function query(customer) {
  if (!pools.has(customer)) {
    pools.set(customer, createPool(customer));
    pools.get(customer).catch(() => pools.delete(customer));
  }
  const pool = await pools.get(customer);
  const { rows } = await pool.query("select item from orders");
  return rows.map((row) => row.item).join(",");
}

for await (const line of createInterface({ input: process.stdin })) {
  const [command, customer] = line.trim().split(/\s+/);
  const run = { add, call, query }[command];
  try {
    if (!run || !customer) throw new Error("expected add, call or query, and a customer");
    console.log(await run(customer));
  } catch (error) {
    console.log(`error: ${error.message}`);
  }
}
