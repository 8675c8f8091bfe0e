// The client @platformatic/kafka. It has only the command "read" of ../python/common.py.

const { Consumer, FetchIsolationLevels } = require('@platformatic/kafka')
const { eachRead, emit, text } = require('../node/common')

async function readLog(o) {
  const topic = o.topic
  const consumer = new Consumer({
    clientId: 'platformatic',
    groupId: `platformatic-${crypto.randomUUID()}`,
    bootstrapBrokers: [o.bootstrap],
    maxWaitTime: 50,
    isolationLevel: o.committed ? FetchIsolationLevels.READ_COMMITTED : FetchIsolationLevels.READ_UNCOMMITTED,
    ...(o['fetch-bytes'] && { maxBytesPerPartition: Number(o['fetch-bytes']) }),
  })
  let offset = o.offset
  if (o.time) offset = (await consumer.listOffsets({ topics: [topic], timestamp: BigInt(o.time) })).get(topic)[0]
  let start = { mode: 'earliest' }
  if (offset !== undefined) start = { mode: 'manual', offsets: [{ topic, partition: 0, offset: BigInt(offset) }] }
  const stream = await consumer.consume({ topics: [topic], autocommit: false, ...start })
  for await (const message of stream) {
    emit({
      event: 'record',
      topic,
      partition: message.partition,
      offset: Number(message.offset),
      timestamp: Number(message.timestamp),
      key: text(message.key),
      value: text(message.value),
      headers: message.headerEntries.map(header => header.map(text)),
    })
    if (message.offset >= BigInt(o.last)) break
  }
  await consumer.close(true)
}

eachRead(readLog)
