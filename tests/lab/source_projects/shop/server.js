import { createServer } from "node:http";
import pg from "pg";

const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });

const server = createServer(async (request, response) => {
  try {
    if (request.method === "POST") {
      await pool.query("INSERT INTO orders (item) VALUES ($1)", [request.url.slice(1)]);
    }
    const { rows } = await pool.query("SELECT * FROM orders ORDER BY id");
    response.setHeader("Content-Type", "application/json");
    response.end(JSON.stringify(rows));
  } catch (error) {
    console.error(error);
    response.writeHead(500).end();
  }
});

server.listen(process.env.PORT ?? 3000);
process.on("SIGTERM", () => server.close(() => pool.end()));
