/** The conformance suite of keyv 5. */

import { connect } from "@dkv/client";
import { KeyvDkv } from "@dkv/client/keyv";
import suite, { keyvIteratorTests } from "@keyv/test-suite";
import Keyv from "keyv";
import * as vitest from "vitest";

const client = await connect();
const store = () => new KeyvDkv({ client, prefix: "suite:" });
suite(vitest, Keyv, store);
keyvIteratorTests(vitest, Keyv, store);
vitest.afterAll(() => client.close());
