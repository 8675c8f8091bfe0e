// Starts the image with Testcontainers, writes a record and reads it. Output: see
// ../containers/src/chronik/e2e/containers/Start.java.

const { KafkaContainer } = require('@testcontainers/kafka')
const { Kafka, logLevel } = require('kafkajs')

async function use(name) {
  const began = performance.now()
  const container = await new KafkaContainer(process.argv[2]).start()
  try {
    const kafka = new Kafka({ brokers: [`${container.getHost()}:${container.getMappedPort(9093)}`], logLevel: logLevel.NOTHING })
    const [producer, consumer] = [kafka.producer(), kafka.consumer({ groupId: 'g', maxWaitTimeInMs: 100 })]
    await producer.connect()
    await producer.send({ topic: 'orders', messages: [{ value: 'hello' }] })
    const tookMs = Math.round(performance.now() - began)
    await consumer.connect()
    await consumer.subscribe({ topics: ['orders'], fromBeginning: true })
    const value = await new Promise(resolve => consumer.run({ eachMessage: async ({ message }) => resolve(message.value) }))
    console.log(`${name} ${value} ${tookMs}`)
    await Promise.all([producer.disconnect(), consumer.disconnect()])
  } finally {
    await container.stop()
  }
}

// The first start includes the connection to the container runtime.
use('first').then(() => use('second')).catch(error => {
  console.error(error)
  process.exit(1)
})
