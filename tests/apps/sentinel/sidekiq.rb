# For sentinel.py: Sidekiq pushes jobs, and works them off with its launcher in this process.
require_relative '../ruby/harness'
require 'sidekiq'
require 'sidekiq/api'
require 'sidekiq/launcher'

$stdout.sync = true

class CountJob
  include Sidekiq::Worker
  sidekiq_options queue: ID
  def perform = $stdout.write("done\n")
end

sentinels = ENV.fetch('APP_SENTINELS').split.map { |port| { host: '127.0.0.1', port: Integer(port) } }
Sidekiq.redis = { url: "redis://mymaster/#{ENV.fetch('APP_DB')}", sentinels: sentinels, network_timeout: 1, size: 9 }
Sidekiq.logger.level = Logger::FATAL
Sidekiq::Launcher.new(Sidekiq.options.merge!(queues: [ID], concurrency: 2, tag: ID)).run
loop do
  sleep 0.01
  CountJob.perform_async
rescue Redis::BaseError => e
  $stdout.write("error #{e.message}\n")
end
