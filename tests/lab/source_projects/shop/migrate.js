import { readFileSync, readdirSync } from "node:fs";
import pg from "pg";

const client = new pg.Client({ connectionString: process.env.DATABASE_URL });
await client.connect();
await client.query("BEGIN");
await client.query("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)");
for (const name of readdirSync("migrations").sort()) {
  const added = await client.query("INSERT INTO migrations VALUES ($1) ON CONFLICT DO NOTHING", [name]);
  if (added.rowCount) {
    await client.query(readFileSync(`migrations/${name}`, "utf8"));
  }
}
await client.query("COMMIT");
await client.end();
