// Where the panel's types differ from those of the API.

// logic/defaults.js fills in what the API omits when it is empty.
type Completed<T, K extends keyof T> = Omit<T, K> & Required<Pick<T, K>>;
type VmFields =
  "id" | "name" | "node" | "phase" | "generation" | "status" | "template" | "labels" | "disks" | "bridges";
type Vm = Completed<Partial<Omit<Api.Vm, "desired">>, VmFields> & { desired: Api.Desired | "" };
type ClusterNode = Completed<Api.Node, "pools" | "bridges">;

// The panel makes up problems of its own, for instance if nothing answers.
type Problem = Partial<Omit<Api.Problem, "code">> & { code: string; detail: string };

// A union as one object, in which the fields of each kind are optional.
type KeyOfAny<T> = T extends unknown ? keyof T : never;
type Flat<T> = { [K in KeyOfAny<T>]?: Extract<T, Record<K, unknown>>[K] } & { kind: string };
