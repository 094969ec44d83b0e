/* The runs of `sim --scene NAME` for the groups. A scene plays one drill, or one kind of fault, on a new cluster with the
 * default bounds. It so finds in a few seeds what the full runs meet only in hundreds. */
#ifndef CLOCKWISE_TESTS_GROUP_SCENES_H
#define CLOCKWISE_TESTS_GROUP_SCENES_H

#include <stdint.h>

enum scene_needs {
    SCENE_SHARDS = 1, /* a database that is to get shards */
    SCENE_DATACENTERS = 2,
    SCENE_FOLLOWERS = 4, /* the clients of followers/ */
    SCENE_ARCHIVES = 8   /* the tool of archives/ */
};

struct scene {
    const char *name;
    uint32_t needs;
    void (*play)(void);
    void (*adapt)(void); /* the profile, before any node starts; may be NULL */
};

/* NULL if no scene has this name. */
const struct scene *scenes_find(const char *name);
/* Replace the seed's choices that would disturb the scene. */
void scenes_choose(const struct scene *scene);

/* late_messages.c. The first needs batches of one request. */
void late_messages_answer(void);
void late_messages_request(void);
void late_messages_unlogged_replies(void);

/* eras.c. It needs a healthy cluster with paused clients. */
void eras_play_returning_voters(void);

/* placement/refill.c. It needs a healthy cluster with paused clients, and batches in fragments. */
void refill_play_awaited_voter(void);

/* everysec.c. A scene needs a healthy cluster. */
struct worker;
void everysec_on_new_era(struct worker *w, uint32_t group);
void everysec_play_power_cuts(void);
void everysec_play_storm(void);
void everysec_play_shards(void);
void everysec_play_split(void); /* before any split */

#endif
