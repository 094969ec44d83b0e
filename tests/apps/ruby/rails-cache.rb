# Cache: Rails.cache, that is ActiveSupport's RedisCacheStore.
require_relative 'harness'
require 'active_support'
require 'active_support/cache'
require 'active_support/core_ext'
cache = ActiveSupport::Cache.lookup_store(:redis_cache_store, url: URL, namespace: ID, expires_in: 60)
check 'fetch', [cache.fetch('a') { 1 }, cache.fetch('a') { 2 }], [1, 1]
cache.write_multi({ 'x' => 1, 'y' => 2 })
check 'write_multi', cache.read_multi('x', 'y'), { 'x' => 1, 'y' => 2 }
check 'unless_exist', [1, 2].map { |v| !!cache.write('once', v, unless_exist: true) }, [true, false]
check 'increment', [cache.increment('n'), cache.increment('n', 4), cache.decrement('n')], [1, 5, 4]
cache.delete('a')
check 'delete', cache.exist?('a'), false
cache.clear
check 'clear', cache.read('x'), nil
