# Job queue: Sidekiq. A job is pushed, and worked off by Sidekiq's launcher in this process.
require_relative 'harness'
require 'sidekiq'
require 'sidekiq/api'
require 'sidekiq/launcher'
Sidekiq.redis = { url: URL, size: 5 }
Sidekiq.logger.level = Logger::FATAL
done = Thread::Queue.new
Object.const_set(:AddJob, Class.new do
  include Sidekiq::Worker
  sidekiq_options queue: ID
  define_method(:perform) { |x, y| done << x + y }
end)
AddJob.perform_async(2, 3)
check 'queued', Sidekiq::Queue.new(ID).size, 1
Sidekiq::Launcher.new(Sidekiq.options.merge!(queues: [ID], concurrency: 1, tag: ID)).run
check 'result', done.pop, 5
sleep 0.1 until Sidekiq::ProcessSet.new.any? { |process| process['tag'] == ID }
