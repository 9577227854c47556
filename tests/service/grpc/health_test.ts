import { assertEquals } from "@std/assert";
import { DkvError } from "../../../base/errors.ts";
import { needs } from "../../harness/needs.ts";

for (const method of ["Check", "Watch"]) {
  needs(
    ["env"],
    `health: ${method} fails with the error of a refused request`,
    async () => {
      const { addHealth } = await import("../../../service/grpc/health.ts");
      const { InvalidRequest } = await import(
        "../../../service/server/call.ts"
      );
      const codes: number[] = [];
      const fail = ({ code }: { code: number }) => codes.push(code);
      const call = {
        request: new InvalidRequest(new DkvError("AUTH_REQUIRED", "")),
        write: () => {},
        emit: (_event: string, status: { code: number }) => fail(status),
      };
      addHealth({
        addService: (_, handlers) =>
          method in handlers &&
          Reflect.apply(handlers[method]!, null, [call, fail]),
      });
      assertEquals(codes, [16]);
    },
  );
}
