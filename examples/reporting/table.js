import pg from "pg";

/** The rows in PostgreSQL, and the token of the watch up to which they are current. */
export class Table {
  #sql = new pg.Client(); // PGHOST, PGUSER and so on name the server.

  static async open() {
    const table = new Table(), sql = table.#sql;
    sql.on("error", () => {}); // The next query fails, too.
    try {
      await sql.connect();
      // A second copy of the program waits here. It would otherwise overwrite newer rows.
      await sql.query("SELECT pg_advisory_lock(hashtext('invoices'))");
      await sql.query(`
        CREATE TABLE IF NOT EXISTS invoices (key text PRIMARY KEY, value jsonb);
        CREATE TABLE IF NOT EXISTS tokens (name text PRIMARY KEY, token text NOT NULL)`);
      return table;
    } catch (error) {
      await sql.end();
      throw error;
    }
  }

  async token() {
    const { rows } = await this.#sql.query(
      "SELECT token FROM tokens WHERE name = 'invoices'",
    );
    return rows[0]?.token;
  }

  /** The rows and their token change together, so a crash loses no change. */
  async commit(token, changeRows) {
    await this.#sql.query("BEGIN");
    await changeRows();
    await this.#sql.query(
      "INSERT INTO tokens VALUES ('invoices', $1) ON CONFLICT (name) DO UPDATE SET token = $1",
      [token],
    );
    await this.#sql.query("COMMIT");
  }

  async clear() {
    await this.#sql.query("DELETE FROM invoices");
  }

  /** Takes records or changes. The last one of a key counts, and an invalid value becomes NULL. */
  async write(items) {
    const rows = new Map(items.map((item) => [
      item.key,
      {
        key: item.key,
        type: item.type ?? "put",
        value: item.error ? null : item.value,
      },
    ]));
    const given =
      "jsonb_to_recordset($1) AS given (key text, type text, value jsonb)";
    await this.#sql.query(
      `MERGE INTO invoices USING ${given} ON invoices.key = given.key
        WHEN MATCHED AND type = 'delete' THEN DELETE
        WHEN MATCHED THEN UPDATE SET value = given.value
        WHEN NOT MATCHED AND type = 'put' THEN INSERT VALUES (given.key, given.value)`,
      [jsonOf([...rows.values()])],
    );
  }

  /** Also rolls back an open transaction, and gives up the lock. */
  async [Symbol.asyncDispose]() {
    await this.#sql.end();
  }
}

/** PostgreSQL refuses NUL and half a surrogate pair, so one such text would stop the copy. */
function jsonOf(data) {
  return JSON.stringify(
    data,
    (_, part) => typeof part === "bigint" ? JSON.rawJSON(`${part}`) : part,
  )
    .replace(
      /\\(?:\\|u0000|ud[89a-f]..)/g,
      (escape) => escape === "\\\\" ? escape : "\ufffd",
    );
}
