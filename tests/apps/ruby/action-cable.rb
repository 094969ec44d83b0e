# Notifications: Action Cable's Redis adapter. A broadcast reaches a subscriber on another node.
require_relative 'harness'
require 'active_support/all'
require 'action_cable'
require 'action_cable/subscription_adapter/redis'

here, there = [URL, OTHER_URL].map do |url|
  config = ActionCable::Server::Configuration.new
  config.cable = { adapter: 'redis', url: url }.with_indifferent_access
  config.logger = Logger.new(nil)
  ActionCable::Server::Base.new(config: config).pubsub
end
seen = Thread::Queue.new
there.subscribe(ID, ->(message) { seen << message }, -> { seen << :subscribed })
check 'subscription', seen.pop, :subscribed
here.broadcast(ID, 'hello')
check 'message', seen.pop, 'hello'
