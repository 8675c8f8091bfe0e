// The clients of the schema registry for Node, with the commands of client.py. The first argument chooses the library: "confluent"
// or "kafkajs". Both use KafkaJS for the records.
const fs = require('node:fs');
const readline = require('node:readline');
const { Kafka, Partitioners, logLevel } = require('kafkajs');

const TIMEOUT_MS = 30000;
const settings = JSON.parse(process.argv[3]);
const { user: username, password } = settings;
// NODE_EXTRA_CA_CERTS names the authority.
const login = username ? { ssl: true, sasl: { mechanism: 'plain', username, password } } : {};
const connect = () => new Kafka({ brokers: settings.bootstrap.split(','), logLevel: logLevel.NOTHING, retry: { initialRetryTime: 100, retries: 8, maxRetryTime: 1000 }, ...login });
const references = ({ reference: { name, subject } }) => [{ name, subject, version: 1 }];

function confluent(urls) {
  const library = require('@confluentinc/schemaregistry');
  const { create, createFileRegistry, fromBinary } = require('@bufbuild/protobuf');
  const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt');
  const basicAuthCredentials = username && { credentialsSource: 'USER_INFO', userInfo: `${username}:${password}` };
  const client = new library.SchemaRegistryClient({ baseURLs: urls, basicAuthCredentials, retriesWaitMs: 20 });
  const part = library.SerdeType.VALUE;
  const kind = (topic, role) => library[{ AVRO: 'Avro', JSON: 'Json', PROTOBUF: 'Protobuf' }[topic.format] + role];
  return {
    async serialize(topic, headers) {
      const options = topic.in_header ? { schemaIdSerializer: library.HeaderSchemaIdSerializer } : {};
      const Serializer = kind(topic, 'Serializer');
      if (topic.format === 'PROTOBUF') {
        // The serializer registers the descriptors of the file and of its imports.
        const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, fs.readFileSync(settings.descriptors)));
        const message = create(registry.getMessage(`shop.${topic.message}`), topic.value);
        return new Serializer(client, part, { ...options, registry, autoRegisterSchemas: true }).serialize(topic.name, message, headers);
      }
      await client.register(topic.reference.subject, { schemaType: topic.format, schema: topic.reference.schema });
      await client.register(`${topic.name}-value`, { schemaType: topic.format, schema: topic.schema, references: references(topic) });
      return new Serializer(client, part, { ...options, useLatestVersion: true, validate: true }).serialize(topic.name, topic.value, headers);
    },
    deserialize: (topic, { value, headers }) => new (kind(topic, 'Deserializer'))(client, part, { validate: true }).deserialize(topic.name, value, headers),
  };
}

// It takes one URL, and no ids in headers.
function kafkajs(urls) {
  const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry');
  const registry = new SchemaRegistry({ host: urls[0], auth: username && { username, password } });
  // By default it also sets the compatibility of a new subject, which needs another right.
  const register = (subject, schema) => registry.register(schema, { subject, updateConfig: !username });
  return {
    async serialize(topic) {
      await register(topic.reference.subject, { type: topic.format, schema: topic.reference.schema });
      const { id } = await register(`${topic.name}-value`, { type: topic.format, schema: topic.schema, references: references(topic) });
      const value = await registry.encode(id, topic.value);
      // It leaves out the path of a Protobuf message, so its users insert that.
      return topic.format === 'PROTOBUF' ? Buffer.concat([value.subarray(0, 5), Buffer.of(0), value.subarray(5)]) : value;
    },
    deserialize: (_, { value }) => registry.decode(value),
  };
}

async function write(library, topics) {
  const topicMessages = [];
  for (const topic of topics) {
    const headers = {};
    topicMessages.push({ topic: topic.name, messages: [{ value: await library.serialize(topic, headers), headers }] });
  }
  const producer = connect().producer({ createPartitioner: Partitioners.DefaultPartitioner });
  try {
    await producer.connect();
    await producer.sendBatch({ topicMessages });
  } finally {
    await producer.disconnect();
  }
  return {};
}

async function read(library, topics) {
  const consumer = connect().consumer({ groupId: `shop-${process.pid}-${Date.now()}`, maxWaitTimeInMs: 100 });
  const values = Object.fromEntries(topics.map(({ name }) => [name, new Set()]));
  let timer;
  try {
    await consumer.connect();
    await consumer.subscribe({ topics: Object.keys(values), fromBeginning: true });
    await new Promise((resolve, reject) => {
      timer = setTimeout(() => reject(new Error('records are missing')), TIMEOUT_MS);
      const add = async ({ topic, message }) => {
        const { number, customer, items, coupon } = await library.deserialize(topics.find(({ name }) => name === topic), message);
        values[topic].add(JSON.stringify({ number, customer: { name: customer.name }, items, coupon }));
        if (topics.every(({ name, count }) => values[name].size >= count)) resolve();
      };
      consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error));
      consumer.run({ autoCommit: false, eachMessage: (record) => add(record).catch(reject) }).catch(reject);
    });
  } finally {
    clearTimeout(timer);
    consumer.disconnect().catch(() => {});
  }
  return Object.fromEntries(Object.entries(values).map(([name, texts]) => [name, [...texts].map((text) => JSON.parse(text))]));
}

(async () => {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const command = JSON.parse(line);
    try {
      const library = { confluent, kafkajs }[process.argv[2]](command.urls);
      console.log(JSON.stringify({ event: 'done', values: await { write, read }[command.do](library, command.topics) }));
    } catch (error) {
      // KafkaJS's library gives a broken connection the status 400.
      const isBroken = /ECONNREFUSED|ECONNRESET|EPIPE|socket hang up|aborted/.test(error.message);
      console.log(JSON.stringify({ event: 'failed', error: error.stack ?? String(error), status: isBroken ? 0 : (error.status ?? 0) }));
    }
  }
  process.exit(0);
})();
